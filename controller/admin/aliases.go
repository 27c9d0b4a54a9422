package admin

import (
	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/httpkeys"
	"github.com/attunekv/attune/controller/telemetry"
)

// These types are defined below this package, because the data path uses them and must not import the admin API.
type (
	// Scrape receives the metrics of one scrape.
	Scrape = telemetry.Scrape
	// Latencies is a histogram.
	Latencies = telemetry.Latencies
	// Setting is one setting of the controller, as /config shows it.
	Setting = config.Setting
	// Keys is the additional interface of a [Controller] that serves keys over HTTP.
	Keys = httpkeys.Keys
	// Executor executes a Command, and returns the reply.
	Executor = httpkeys.Executor
	// Command is a command of the meta protocol.
	Command = httpkeys.Command
)

// LevelAttr is [telemetry.LevelAttr].
const LevelAttr = telemetry.LevelAttr

// ErrLogin is [httpkeys.ErrLogin].
var ErrLogin = httpkeys.ErrLogin

// Audit calls [telemetry.Audit].
func Audit(log *zap.Logger) *zap.Logger { return telemetry.Audit(log) }

// ReadToken calls [config.ReadToken].
func ReadToken(file string) (string, error) { return config.ReadToken(file) }
