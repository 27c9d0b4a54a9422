package web

import "github.com/attunekv/attune/controller/telemetry"

// Event is a line of the log, or several that are alike.
type Event = telemetry.Event

// Events holds the newest lines of the log, which the page shows.
type Events = telemetry.Events
