// Package telemetry has the types through which the parts of a controller report to operators: a [Scrape] of metrics,
// the [Audit] log, and recent [Events]. The admin API serves them, so the parts need not import it.
package telemetry
