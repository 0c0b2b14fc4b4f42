package dashboard

// rate and quantile are written once: every panel means the same by them.

func rate(series, by string) string {
	return "sum by (" + by + ") (rate(" + series + "[$__rate_interval]))"
}

// quantile works on native histograms, and on classic ones where the server has
// no native ones.
func quantile(q, name string) string {
	return "histogram_quantile(" + q + ", " + rate("seda_stage_"+name+"_seconds"+stages, "bus, stage") + ")" +
		" or histogram_quantile(" + q + ", " + rate("seda_stage_"+name+"_seconds_bucket"+stages, "bus, stage, le") + ")"
}

const (
	buses  = `{bus=~"$bus"}`
	stages = `{bus=~"$bus", stage=~"$stage"}`

	// Rates and quantiles are of all instances together. Gauges are not: a sum would hide the one that is full.
	perStage    = "{{bus}}/{{stage}}"
	perInstance = perStage + " at {{instance}}"

	coarse = " Unless Prometheus scrapes native histograms, this is only a point in a wide bucket: calls of 101 ms show as 300 to 500 ms, and nothing as more than 30 s."

	// farAboveConsumers are the pull stages whose bound, 1,024 unless it is set, says nothing and would flatten all other lines.
	farAboveConsumers = "(seda_stage_pull" + stages + " == 1 and seda_stage_concurrency" + stages + " > 2 * seda_stage_offered_load" + stages + ")"
)

// rows are what the dashboard shows, from what users feel to why.
var rows = []row{
	{"What users feel", []panel{
		{
			"Work done", "Envelopes that a stage has acknowledged, on their way or at its end.", "ops",
			[]target{{rate("seda_stage_completed_total"+stages, "bus, stage") + " + " + rate("seda_stage_hopped_total"+stages, "bus, stage"), perStage}},
		},
		{
			"Refused, by reason", "Publishes that were told no at once. The runbook has a section for each reason.", "ops",
			[]target{{rate("seda_bus_refused_total"+buses, "bus, reason") + " > 0", "{{reason}}: {{bus}}"}},
		},
		{
			"Time in a stage, p99", "From entry to the end of the handler call." + coarse, "s",
			[]target{{quantile("0.99", "total"), perStage}},
		},
		{
			"Dead letters and drops", "Accepted work that ended without completion.", "ops",
			[]target{
				{rate("seda_stage_dead_lettered_total"+stages, "bus, stage") + " > 0", "dead letter: " + perStage},
				{rate("seda_stage_dropped_total"+stages, "bus, stage, reason") + " > 0", "{{reason}}: " + perStage},
			},
		},
	}},
	{"How full it is", []panel{
		{
			"Workers: needed, busy, allowed", "Needed is arrivals times service time. Above what is allowed, the queue grows or work is refused. " +
				"Of a pull stage allowed is max_outstanding, shown once half of it is needed; how many consumers there are is not known.", "none",
			[]target{
				{"seda_stage_offered_load" + stages, "needed: " + perInstance},
				{"seda_stage_busy_workers" + stages, "busy: " + perInstance},
				{"seda_stage_concurrency" + stages + " unless " + farAboveConsumers, "allowed: " + perInstance},
			},
		},
		{
			"Queue, share of the capacity", "What waits: queued, delayed and parked.", "percentunit",
			[]target{{"seda_stage_depth" + stages + " / seda_stage_capacity" + stages, perInstance}},
		},
		{
			"Wait, p99", "From entry to the start of the handler call." + coarse, "s",
			[]target{{quantile("0.99", "wait"), perStage}},
		},
		{
			"Oldest that waits", "Grows steadily when a stage stands still.", "s",
			[]target{{"seda_stage_oldest_waiting_seconds" + stages, perInstance}},
		},
	}},
	{"Why", []panel{
		{
			"Service time, p50 and p99", "Of handler calls." + coarse, "s",
			[]target{{quantile("0.5", "service"), "p50: " + perStage}, {quantile("0.99", "service"), "p99: " + perStage}},
		},
		{
			"Failed and retried deliveries", "", "ops",
			[]target{
				{rate("seda_stage_nacked_total"+stages, "bus, stage"), "failed: " + perStage},
				{rate("seda_stage_retried_total"+stages, "bus, stage"), "retried: " + perStage},
			},
		},
		{
			"Stuck, parked and publishers that wait", "Stuck handlers have not returned after their time. Parked work has no room at the next stage.", "none",
			[]target{
				{"seda_stage_stuck" + stages, "stuck: " + perInstance},
				{"seda_stage_parked" + stages, "parked: " + perInstance},
				{"seda_stage_waiters" + stages, "publishers: " + perInstance},
			},
		},
		{
			"Shedder: how many may wait", "Stages with a shedder only.", "none",
			[]target{{"seda_stage_shedder_bound" + stages, "bound: " + perInstance}, {"seda_stage_depth" + stages + " and seda_stage_shedder_bound" + stages, "waiting: " + perInstance}},
		},
		{
			"Credits", "Stages with the policy Credit only.", "none",
			[]target{{"seda_stage_credit_window" + stages, "window: " + perInstance}, {"seda_stage_credit_in_hand" + stages, "in hand: " + perInstance}},
		},
		{
			"Shards held up, on average", "By handlers of which stage. What has its keys on such a shard waits, in every stage. Buses with shards only.", "none",
			[]target{{"avg_over_time(seda_stage_stalled_shards" + stages + "[$__rate_interval])", perInstance}},
		},
		{
			"Busiest shard and hottest key, share of the work", "A key that makes more than an even part of it is what the stage waits for. Buses with shards only.", "percentunit",
			[]target{{"seda_stage_hot_shard_ratio" + stages, "shard: " + perInstance}, {"seda_stage_hot_key_ratio" + stages, "key: " + perInstance}},
		},
		{
			"Dead-letter store", "Letters that wait for a redrive or a purge.", "none",
			[]target{{"seda_bus_letters" + buses, "{{bus}} at {{instance}}"}},
		},
	}},
}
