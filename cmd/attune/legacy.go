package main

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
)

// legacyOptions has the short name of each long option of a command line without a command: see docs/reference/commands.md.
var legacyOptions = map[string]string{
	"--consistency": "-cons", "--kvhost": "-kvh", "--kvport": "-kvp", "--kvtype": "-kv", "--host": "-i", "--port": "-p",
	"--client": "-cli", "--config": "-c", "--priority": "-pr", "--leader": "-l", "--member": "-m",
}

// parseLegacy returns the values of options by their short names, or nil if args has anything but legacyOptions
// and -h, the host of a controller.
func parseLegacy(args []string) map[string]string {
	given, known := make(map[string]string), slices.AppendSeq([]string{"-h"}, maps.Values(legacyOptions))
	for i := 0; i < len(args); i++ {
		name, value, hasValue := strings.Cut(args[i], "=")
		name = cmp.Or(legacyOptions[name], name)
		switch {
		case !slices.Contains(known, name):
			return nil
		case name == "-cli" || name == "-l" || name == "-m":
			value = "yes"
		case hasValue:
		case i+1 == len(args):
			return nil
		default:
			i++
			value = args[i]
		}
		given[name] = value
	}
	return given
}

// legacyArgs translates a command line that has only such options, and returns any other one as it is. If the translation
// might not do what was meant, it is returned as the advice of an error.
func legacyArgs(args []string) ([]string, error) {
	given := parseLegacy(args)
	asksForHelp := len(given) == 1 && given["-h"] != "" // as in attune -h serve
	switch {
	case len(given) == 0, asksForHelp:
		return args, nil
	case given["-cli"] != "":
		return []string{"cli", "--server", net.JoinHostPort(cmp.Or(given["-i"], given["-h"], "127.0.0.1"), cmp.Or(given["-p"], "8000"))}, nil
	}
	serve := legacyServe(given)
	line := commandLine(serve)
	// Long options alone may be those of serve, which would not listen on all addresses.
	unmistakable := slices.Contains(args, "-cons") || cmp.Or(given["-kvh"], given["-kvp"]) != ""
	switch {
	case cmp.Or(given["-pr"], given["-l"], given["-m"]) != "": // these want a cluster, and the line names no peers
		return nil, fmt.Errorf("controllers elect their leader, and need no priority or role. This starts a single one:\n  %s\n"+
			"For a cluster, add --join HOST1,HOST2,HOST3 on each machine; on one machine, use BACKEND=memcached ./startup.sh", line)
	case given["-h"] != "": // several such lines are meant to be a cluster, and would be separate caches
		return nil, fmt.Errorf("controllers need names, and the addresses of their peers. In a cluster of three on the ports 8000 to 8002, this one is:\n  %s\n"+
			"BACKEND=memcached ./startup.sh starts all three. This starts a single one:\n  %s", commandLine(slices.Concat(serve, legacyMember(given))), line)
	case !unmistakable:
		return nil, fmt.Errorf("no command is given; see attune --help. This starts a controller:\n  %s", line)
	}
	return serve, nil
}

func commandLine(args []string) string {
	var line strings.Builder
	line.WriteString("attune")
	for _, word := range args {
		line.WriteString(" " + userinput.ShellWord(word))
	}
	return line.String()
}

// legacyMember returns the further arguments of one of three controllers on this machine, with the ports of startup.sh.
func legacyMember(given map[string]string) []string {
	n := max(slices.Index([]string{"8000", "8001", "8002"}, given["-p"]), 0)
	at := func(first int) string { return fmt.Sprint("127.0.0.1:", first+n) }
	return []string{
		"--name", fmt.Sprint("n", n+1), "--admin", at(9090), "--peer", at(7400), "--gossip", at(7946),
		"--expect", "3", "--join", "127.0.0.1:7946,127.0.0.1:7947,127.0.0.1:7948",
	}
}

// legacyServe returns the arguments that start a controller with the given options.
func legacyServe(given map[string]string) []string {
	args := []string{"serve"}
	if given["-c"] != "" {
		args = append(args, "--config", given["-c"])
	}
	if given["-c"] == "" || given["-p"] != "" {
		args = append(args, "--listen", net.JoinHostPort(cmp.Or(given["-h"], "0.0.0.0"), cmp.Or(given["-p"], "8000")))
	}
	if given["-cons"] != "" {
		args = append(args, "--consistency", given["-cons"])
	}
	if cmp.Or(given["-kvh"], given["-kvp"], given["-kv"]) == "" {
		return args
	}
	scheme, port := strings.ToLower(given["-kv"]), "6379"
	if scheme == "" || strings.HasPrefix(scheme, "memcache") {
		scheme, port = "memcached", "11211"
	}
	return append(args, "--backend", scheme+"://"+net.JoinHostPort(cmp.Or(given["-kvh"], "127.0.0.1"), cmp.Or(given["-kvp"], port)))
}
