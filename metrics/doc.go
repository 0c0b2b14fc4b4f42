// Package metrics exports the statistics of a bus to Prometheus.
//
// A [Collector] reads a bus only when it is scraped ([bus.Bus.ReadStats], into reused memory),
// so it adds no cost to the handling of envelopes. The counters are those of the bus's account,
// so when nothing is moving a scrape balances as [bus.Stats.Check] describes.
//
// Names begin with seda_bus_ or seda_stage_, and durations are in seconds. The only labels are
// bus, stage, class and reason. Their values come from the configuration and from package
// reason, never from envelopes. Every reason for which the bus refuses or drops work has a
// series from registration on, starting at 0, and every other series of a stage exists as soon
// as the stage is added. Series about a shedder or credits exist for the stages that have them.
//
// Histograms are both native and classic: a server that scrapes native ones gets buckets 9 %
// wide, and any other gets twelve classic buckets. Every series is listed in docs/metrics.md.
//
// The label bus is part of the descriptors, so buses with different names can share one
// registry, each with its own collector; [Register] sets that up.
package metrics
