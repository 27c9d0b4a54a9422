package memcached

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
)

// extended translates the suboptions of memcached's -o, and returns notes on the ignored ones.
func extended(run map[string]string, options []string) (notes []string, err error) {
	for option := range strings.SplitSeq(strings.Join(options, ","), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(option), "=")
		ignored, err := extendedOption(run, name, value)
		if err != nil {
			return nil, fmt.Errorf("-o %s: %w", name, err)
		}
		if ignored != "" {
			notes = append(notes, fmt.Sprintf("ignored -o %s: %s", name, ignored))
		}
	}
	return notes, nil
}

// extendedOption adds the setting for one suboption to run, or returns why it is ignored.
func extendedOption(run map[string]string, name, value string) (ignored string, err error) {
	switch {
	case name == "":
	case name == "idle_timeout":
		run["idle-timeout"] = value
		if value != "" && strings.Trim(value, digits) == "" {
			run["idle-timeout"] += "s"
		}
	case memcachedTLS[name] != "":
		run[memcachedTLS[name]] = value
	case name == "ssl_verify_mode":
		modes := map[string]string{"0": "no", "1": "optional", "2": "yes", "3": "yes"}
		if modes[value] == "" {
			return "", fmt.Errorf("want 0 to 3, have %q", value)
		}
		run["tls-auth-clients"] = modes[value]
	case name == "ssl_session_cache":
		run["disable-tls-resumption"] = "false"
	case name == "ssl_min_version":
		switch value {
		case "0", "1":
			return "TLS 1.2 is the oldest version that is accepted", nil
		case "2", "3":
			run["tls-min-version"] = "1." + value
		default:
			return "", fmt.Errorf("want 0 to 3, have %q", value)
		}
	case name == "ssl_ciphers":
		return "TLS 1.2 has a fixed set of ciphers; -o ssl_min_version=3 accepts TLS 1.3 only", nil
	case name == "ext_path":
		return translateExtPath(run, value)
	case name == "proxy_config":
		return "", errors.New("attune runs no Lua routes: to stand in front of memcached servers, use --backend memcached://HOST:PORT")
	case slices.Contains(extendedIgnored, strings.TrimPrefix(name, "no_")):
		return noMeaning, nil
	default:
		known := slices.Concat(extendedTranslated, slices.Sorted(maps.Keys(memcachedTLS)), extendedIgnored)
		if near := userinput.Nearest(name, known); near != "" {
			return "", fmt.Errorf("memcached has no such option; did you mean %s?", near)
		}
		return "", errors.New("memcached has no such option")
	}
	return "", nil
}

// memcachedTLS are the suboptions of -o with an equivalent setting.
var memcachedTLS = map[string]string{"ssl_chain_cert": "tls-cert", "ssl_key": "tls-key", "ssl_ca_cert": "tls-ca"}

// extendedTranslated are the other suboptions that become settings.
var extendedTranslated = []string{"idle_timeout", "ext_path", "ssl_verify_mode", "ssl_session_cache", "ssl_min_version"}

// extendedIgnored are suboptions of -o for memcached's memory management and threads, and those
// that tune what ext_path and proxy_config turn on.
var extendedIgnored = []string{
	"maxconns_fast", "hashpower", "hashexpand", "tail_repair_time", "hash_algorithm", "lru_crawler", "lru_crawler_sleep",
	"lru_crawler_tocrawl", "read_buf_mem_limit", "resp_obj_mem_limit", "lru_maintainer", "hot_lru_pct", "warm_lru_pct",
	"hot_max_factor", "warm_max_factor", "temporary_ttl", "slab_sizes", "slab_chunk_max", "slab_reassign", "slab_automove",
	"slab_automove_ratio", "slab_automove_freeratio", "slab_automove_window", "chunked_items", "watcher_logbuf_size",
	"worker_logbuf_size", "track_sizes", "modern", "sock_cookie_id", "drop_privileges", "relaxed_privileges",
	"inline_ascii_resp", "ssl_keyformat", "ssl_wbuf_size", "ssl_kernel_tls",
	"ext_page_size", "ext_wbuf_size", "ext_threads", "ext_io_depth", "ext_item_size", "ext_item_age", "ext_low_ttl",
	"ext_recache_rate", "ext_compact_under", "ext_drop_under", "ext_max_sleep", "ext_max_frag", "ext_drop_unread",
	"proxy_arg", "proxy_uring", "proxy_memprofile",
}
