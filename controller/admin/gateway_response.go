package admin

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// metaReply is the reply to a [Command].
type metaReply struct {
	status           string // VA, HD, EN, NF, NS or EX
	cas, flags, size uint64
	ttl              uint64 // remaining seconds; 0: no expiry
	stale, leased    bool
	value            []byte
}

// parseMetaReply parses a reply. An error line is returned as the error of the response.
func parseMetaReply(raw []byte) (m metaReply, err error) {
	line, block, _ := bytes.Cut(raw, []byte("\r\n"))
	status, rest, _ := strings.Cut(string(line), " ")
	switch status {
	case "VA", "HD", "EN", "NF", "NS", "EX":
	case "CLIENT_ERROR", "SERVER_ERROR":
		return m, replyError(status, rest)
	default:
		return m, fmt.Errorf("outcome unknown: unexpected reply %.80q", line)
	}
	m.status, m.value = status, bytes.TrimSuffix(block, []byte("\r\n"))
	for flag := range strings.FieldsSeq(rest) {
		n, _ := strconv.ParseUint(flag[1:], 10, 64) // 0 for t-1, and for flags without a number
		switch flag[0] {
		case 'c':
			m.cas = n
		case 'f':
			m.flags = n
		case 's':
			m.size = n
		case 't':
			m.ttl = n
		case 'X':
			m.stale = true
		case 'Z':
			m.leased = true
		}
	}
	return m, nil
}

// replyError converts an error line into an error with an HTTP status. The texts that it matches are part of the
// protocol.
func replyError(kind, text string) error {
	err := errors.New(text)
	switch {
	case strings.HasPrefix(text, "permission denied"):
		return statusError{err, http.StatusForbidden}
	case strings.HasPrefix(text, "object too large"):
		return statusError{err, http.StatusRequestEntityTooLarge}
	case strings.HasPrefix(text, "out of memory"):
		return statusError{err, http.StatusInsufficientStorage}
	case kind == "CLIENT_ERROR":
		return statusError{err, http.StatusBadRequest}
	}
	return err
}

// receipt is the response to a write.
type receipt struct {
	Controller string `json:"controller"`
	Shard      int    `json:"shard"`
	Version    uint64 `json:"version,string,omitempty"` // a string, as JavaScript's numbers have 53 bits
}

// jsonItem is the response to a read with format=json.
type jsonItem struct {
	receipt
	Flags uint64 `json:"flags"`
	TTL   uint64 `json:"ttl"`
	Stale bool   `json:"stale,omitempty"`
	jsonValue
}

// conditionError returns the error for a condition that does not hold.
func (q *keyRequest) conditionError() error {
	hint := ""
	if strings.Contains(q.ifMatch, "W/") {
		hint = "; a weak ETag never satisfies If-Match: send it without W/"
	}
	return failure(http.StatusPreconditionFailed, "the condition of If-Match or If-None-Match does not hold%s", hint)
}

// respond responds with the reply to q, unless it returns an error.
func (q *keyRequest) respond(w http.ResponseWriter, m metaReply, from receipt) error {
	switch {
	case m.status == "EN", m.status == "NF" && q.Verb == "md":
		return failure(http.StatusNotFound, "key not found")
	case m.leased && m.size == 0:
		return failure(http.StatusNotFound, "key not found: a memcache client has the lease to compute its value")
	case m.status != "VA" && m.status != "HD":
		return q.conditionError()
	}
	h, version := w.Header(), strconv.FormatUint(m.cas, 10)
	if q.Verb != "md" {
		h.Set("ETag", `"`+version+`"`)
	}
	if q.Verb != "mg" {
		answerJSON(w, from)
		return nil
	}
	h.Set("Attune-Flags", strconv.FormatUint(m.flags, 10))
	h.Set("Attune-TTL", strconv.FormatUint(m.ttl, 10))
	if m.stale {
		h.Set("Attune-Stale", "true")
	}
	switch {
	case q.ifMatch != "" && !hasETag(q.ifMatch, false, m.cas):
		return q.conditionError()
	case hasETag(q.ifNoneMatch, true, m.cas): // proxies that compress make ETags weak
		w.WriteHeader(http.StatusNotModified)
	case q.json:
		value := jsonValue{Bytes: m.value}
		if utf8.Valid(m.value) {
			value = jsonValue{Text: new(string(m.value))}
		}
		answerJSON(w, jsonItem{from, m.flags, m.ttl, m.stale, value})
	default:
		h.Set("Content-Type", "application/octet-stream")
		h.Set("Content-Disposition", "attachment")
		h.Set("Content-Length", strconv.FormatUint(m.size, 10))
		_, _ = w.Write(m.value) // an error: the client is gone
	}
	return nil
}

// hasETag reports whether a list of ETags matches a version: see versionsOf.
func hasETag(list string, weak bool, version uint64) bool {
	return list == "*" || slices.Contains(versionsOf(list, weak), version)
}
