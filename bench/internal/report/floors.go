package report

import (
	"fmt"
	"strings"
)

// Floor is what a row is expected to reach.
type Floor struct {
	Row

	Of    Metric
	Bound float64
	// Whole says that the whole interval has to reach it, not the median alone.
	Whole bool
}

// nonInferior is a floor for the whole interval of a ratio: as good as the base.
func nonInferior(r Row, of Metric) Floor {
	bound := nonInferiorFrom
	if of.most {
		bound = 1 / nonInferiorFrom
	}
	return Floor{Row: r, Of: of, Bound: bound, Whole: true}
}

func beside(workload, system, base string) Row {
	return Row{Cell: Cell{workload, system}, Base: Cell{workload, base}}
}

// Floors are the ratios that the bus is built for, on two cores with nothing
// else running. They were set from prototypes of its mechanisms at roughly two
// thirds of what these reached, the rest being left for what a prototype does
// not do: accounts, statistics, retries, time limits. Where the handler's own
// work decides (W5, W6) the floor only says that the bus is not in the way.
//
// The gate is advisory: on a shared machine a ratio moves by a fifth or more
// for reasons outside the process.
func Floors() []Floor {
	ch := func(w, sys string, r float64) Floor {
		return Floor{Row: beside(w, sys, plain), Of: Throughput, Bound: r}
	}
	floors := []Floor{
		ch("W1", "publish", 1), ch("W2", "publish", 1), ch("W3", "publish", 2), ch("W4", "publish", 4),
		ch("W1", "handle", 1.3), ch("W2", "handle", 2.5), ch("W3", "handle", 3), ch("W4", "handle", 5),
		ch("W5n", "handle", 2.5),
		ch("W3", "batch", 5),
		{Row: beside("W3", "batch", plainBatched), Of: Throughput, Bound: 0.8},
	}
	for _, sys := range []string{"publish", "handle"} {
		floors = append(floors,
			Floor{Row: fromBare("W3mix", sys), Of: Throughput, Bound: 0.6},
			nonInferior(beside("W5", sys, plain), Throughput), nonInferior(beside("W6", sys, plain), Throughput),
			Floor{Row: beside("W6", sys, plain), Of: CPUTime, Bound: 0.8})
	}
	return append(floors, shardedFloors()...)
}

// fromBare compares a workload without a form written by hand with W3.
func fromBare(workload, system string) Row {
	return Row{Cell: Cell{workload, system}, Base: Cell{bareBase, system}}
}

// shardedFloors are those of sharded mode.
func shardedFloors() []Floor {
	const publish, handle, batch = "sharded-publish", "sharded-handle", "sharded-batch"
	at := func(r Row, of Metric, bound float64) Floor { return Floor{Row: r, Of: of, Bound: bound} }
	var all []Floor
	for _, f := range []struct {
		workload, system string
		ratio            float64
	}{
		{"W1", handle, 1.5},
		{"W1", batch, 2.2},
		{"W2", publish, 1.5},
		{"W2", handle, 3},
		{"W2", batch, 8},
		{"W3", publish, 3},
		{"W3", handle, 5},
		{"W3", batch, 12},
		{"W3r", handle, 1.5},
		{"W3r", batch, 2},
		{"W4", handle, 5},
		{"W4", batch, 6},
		{"W5n", handle, 2.5},
		{"W3busy", handle, 1.3},
	} {
		all = append(all, at(beside(f.workload, f.system, plain), Throughput, f.ratio))
	}
	all = append(all,
		at(beside("W3", batch, plainBatched), Throughput, 1.7),
		at(fromBare("W3mix", handle), Throughput, 0.6),
		at(fromBare("W3all", handle), Throughput, 0.6))
	for _, w := range []string{"W5", "W5h", "W5h80"} {
		all = append(all, nonInferior(beside(w, handle, "direct"), Throughput), nonInferior(beside(w, handle, plain), Throughput))
	}
	all = append(all,
		nonInferior(beside("W6", handle, "handle"), Throughput), nonInferior(beside("W6", handle, plain), Throughput),
		at(beside("W6", handle, plain), CPUTime, 0.8),
		at(HopRow(handle), Hop, 10),
		at(Row{Cell: Cell{"W3", handle}, Base: Cell{"W2", handle}}, Hop, 10), // as many producers on either side
		nonInferior(beside("L20k", handle, plain), Median),
		at(beside("L1M", handle, plain), Median, 0.5),
		nonInferior(beside("L100k", handle, plain), Tail),
		at(IdleRow("sharded-handle-64"), IdleCPU, 0.0005))
	return append(all, peerFloors()...)
}

// HopRow is W3 beside W1 in one system.
func HopRow(system string) Row { return Row{Cell: Cell{"W3", system}, Base: Cell{"W1", system}} }

// IdleRow is a system that has nothing to do.
func IdleRow(system string) Row { return beside("idle", system, system) }

// peerFloors are the multiples of the peers' throughput in W2 and W3.
func peerFloors() []Floor {
	var all []Floor
	for _, p := range []struct {
		name   string
		w2, w3 float64
	}{
		{"goroutine-bus", 20, 35},
		{"watermill", 130, 270},
		{"pond", 15, 20},
		{"ants", 45, 60},
		{"protoactor", 5, 5},
		{"nats", 20, 55},
	} {
		all = append(all,
			Floor{Row: beside("W2", "sharded-handle", p.name), Of: Throughput, Bound: p.w2},
			Floor{Row: beside("W3", "sharded-handle", p.name), Of: Throughput, Bound: p.w3})
	}
	return all
}

// SpreadOfShards writes how the slowest number of shards does against the best.
func SpreadOfShards(rows []Summary, workload string) string {
	var slow, best Summary
	for _, s := range rows {
		if s.Workload != workload || s.Rounds == 0 || !ofShards(s.System) {
			continue
		}
		if slow.Rounds == 0 || s.Rate < slow.Rate {
			slow = s
		}
		if s.Rate > best.Rate {
			best = s
		}
	}
	if best.Rounds == 0 {
		return ""
	}
	return fmt.Sprintf("%s: %s reaches %.0f %% of %s, the best (wanted: 70 %%).", workload, slow.System, 100*slow.Rate/best.Rate, best.System)
}

// ofShards says whether a system is sharded mode with a number of shards of its own.
func ofShards(system string) bool { return strings.HasPrefix(system, "sharded-handle-") }
