package controller

import "github.com/attunekv/attune/controller/config"

// Config is the configuration of a Node.
type Config = config.Config
