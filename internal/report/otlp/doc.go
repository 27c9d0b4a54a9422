// Package otlp sends traces to an OpenTelemetry collector: as OTLP over HTTP in JSON, which
// every collector accepts.
//
//	export.go    a bounded queue, and one goroutine that sends it in batches
//	encode.go    traces as spans
//
// [Exporter.Add] queues a trace that has ended, without blocking. Within a second, or once
// there are enough, the goroutine encodes the queued traces and posts them. If the collector is
// unreachable, it retries a few times, while further traces are queued. Traces that do not fit
// are dropped and counted.
package otlp
