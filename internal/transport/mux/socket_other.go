//go:build !linux

package mux

import "net"

func setOptions(net.Conn) {}
