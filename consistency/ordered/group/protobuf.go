package group

import (
	"bytes"
	"encoding/binary"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Raft's messages are protocol buffers (raftpb/raft.proto). The library allocates each field that it decodes, copies
// the entries, and encodes by tables. So this file encodes and decodes the fields of appends, heartbeats and read
// indexes by hand, and leaves messages with other fields to the library.

// Tags: the number of a field, and its wire type.
const (
	tagType    = 1<<3 | byte(protowire.VarintType) // used in both messages and entries
	tagTo      = 2<<3 | byte(protowire.VarintType)
	tagFrom    = 3<<3 | byte(protowire.VarintType)
	tagTerm    = 4<<3 | byte(protowire.VarintType)
	tagLogTerm = 5<<3 | byte(protowire.VarintType)
	tagIndex   = 6<<3 | byte(protowire.VarintType)
	tagEntry   = 7<<3 | byte(protowire.BytesType)
	tagCommit  = 8<<3 | byte(protowire.VarintType)
	tagContext = 12<<3 | byte(protowire.BytesType)

	tagEntryTerm  = 2<<3 | byte(protowire.VarintType)
	tagEntryIndex = 3<<3 | byte(protowire.VarintType)
	tagEntryData  = 4<<3 | byte(protowire.BytesType)
)

// maxPinned is how many bytes a frame may have besides an entry's data for the entry to point into the frame.
// Otherwise the data is copied, because the log counts only the entry against its memory budget.
const maxPinned = 128

// maxHead is the size in bytes of the buffers for a few fields that are numbers.
const maxHead = 8 * (1 + binary.MaxVarintLen64)

// appendMessage appends the length of m, and m.
func appendMessage(buf []byte, m *pb.Message) []byte {
	if m.Snapshot != nil || m.Reject != nil || m.RejectHint != nil || m.Vote != nil || len(m.Responses) > 0 {
		b, err := proto.Marshal(m)
		if err != nil {
			panic(err) // Raft itself created the message
		}
		return protowire.AppendBytes(buf, b)
	}
	var headBuf, tailBuf, entryBuf [maxHead]byte
	head := appendMessageHead(headBuf[:0], m)
	tail := appendLength(appendNumber(tailBuf[:0], tagCommit, m.Commit), tagContext, m.Context)
	size := len(head) + len(tail) + len(m.Context)
	for _, e := range m.Entries {
		size += 1 + protowire.SizeBytes(len(appendEntryHead(entryBuf[:0], e))+len(e.Data))
	}
	buf = append(binary.AppendUvarint(slices.Grow(buf, protowire.SizeBytes(size)), uint64(size)), head...)
	for _, e := range m.Entries {
		head := appendEntryHead(entryBuf[:0], e)
		buf = binary.AppendUvarint(append(buf, tagEntry), uint64(len(head)+len(e.Data)))
		buf = append(append(buf, head...), e.Data...)
	}
	return append(append(buf, tail...), m.Context...)
}

// encodeWithoutData returns the length of m, and m up to the data of its only entry. That entry is the last field, so
// its data completes the message. m must be an append.
func encodeWithoutData(m *pb.Message) []byte {
	var headBuf, entryBuf [maxHead]byte
	entry := m.Entries[0]
	entryHead := appendEntryHead(entryBuf[:0], entry)
	entrySize := len(entryHead) + len(entry.Data)
	head := appendMessageHead(headBuf[:0], m)
	head = appendNumber(head, tagCommit, m.Commit)
	head = binary.AppendUvarint(append(head, tagEntry), uint64(entrySize))

	buf := make([]byte, 0, binary.MaxVarintLen64+len(head)+len(entryHead))
	buf = binary.AppendUvarint(buf, uint64(len(head)+entrySize))
	return append(append(buf, head...), entryHead...)
}

// appendMessageHead appends the fields of m whose numbers are below that of the entries.
func appendMessageHead(b []byte, m *pb.Message) []byte {
	b = appendNumber(appendNumber(appendNumber(b, tagType, m.Type), tagTo, m.To), tagFrom, m.From)
	return appendNumber(appendNumber(appendNumber(b, tagTerm, m.Term), tagLogTerm, m.LogTerm), tagIndex, m.Index)
}

// appendEntryHead appends the encoding of e up to its data.
func appendEntryHead(b []byte, e *pb.Entry) []byte {
	b = appendNumber(appendNumber(appendNumber(b, tagType, e.Type), tagEntryTerm, e.Term), tagEntryIndex, e.Index)
	return appendLength(b, tagEntryData, e.Data)
}

// appendNumber appends a field, if it is set.
func appendNumber[T ~int32 | ~uint64](b []byte, tag byte, n *T) []byte {
	if n == nil {
		return b
	}
	return binary.AppendUvarint(append(b, tag), uint64(*n))
}

// appendLength appends the tag and the length of a bytes field, if the field is set.
func appendLength(b []byte, tag byte, data []byte) []byte {
	if data == nil {
		return b
	}
	return binary.AppendUvarint(append(b, tag), uint64(len(data)))
}

// field splits off the first field of b, which must not be empty. The tag is 0 if the field is malformed.
func field(b []byte) (tag byte, number uint64, data, rest []byte) {
	tag = b[0]
	var n int
	if protowire.Type(tag&7) == protowire.BytesType {
		data, n = protowire.ConsumeBytes(b[1:])
	} else {
		number, n = protowire.ConsumeVarint(b[1:])
	}
	if n < 0 {
		return 0, 0, nil, nil
	}
	return tag, number, slices.Clip(data), b[1+n:]
}

// message is a Raft message together with the memory that its usual fields point to.
type message struct {
	pb.Message
	kind                                   pb.MessageType
	to, from, term, logTerm, index, commit uint64
	first                                  [1]*pb.Entry
}

// entry is a Raft entry together with the memory that its fields point to.
type entry struct {
	pb.Entry
	kind        pb.EntryType
	term, index uint64
}

// address sets the fields that all messages have.
func (m *message) address(kind pb.MessageType, from, to uint64) {
	m.kind, m.from, m.to = kind, from, to
	m.Type, m.From, m.To = &m.kind, &m.from, &m.to
}

// decode decodes b, which is part of a frame of frame bytes. Afterwards m may point into b, and to spare, which
// becomes the first entry.
func (m *message) decode(b []byte, frame int, spare *entry) error {
	*m = message{}
	m.Entries = m.first[:0]
	for rest := b; len(rest) > 0; {
		tag, number, data, next := field(rest)
		rest = next
		switch tag {
		case tagType:
			m.Type, m.kind = &m.kind, pb.MessageType(number)
		case tagTo:
			m.To, m.to = &m.to, number
		case tagFrom:
			m.From, m.from = &m.from, number
		case tagTerm:
			m.Term, m.term = &m.term, number
		case tagLogTerm:
			m.LogTerm, m.logTerm = &m.logTerm, number
		case tagIndex:
			m.Index, m.index = &m.index, number
		case tagCommit:
			m.Commit, m.commit = &m.commit, number
		case tagContext:
			m.Context = data
		case tagEntry:
			if len(m.Entries) > 0 {
				spare = new(entry)
			}
			if err := spare.decode(data, frame); err != nil {
				return err
			}
			m.Entries = append(m.Entries, &spare.Entry)
		default:
			return proto.Unmarshal(b, &m.Message)
		}
	}
	return nil
}

func (e *entry) decode(b []byte, frame int) error {
	*e = entry{}
	for rest := b; len(rest) > 0; {
		tag, number, data, next := field(rest)
		rest = next
		switch tag {
		case tagType:
			e.Type, e.kind = &e.kind, pb.EntryType(number)
		case tagEntryTerm:
			e.Term, e.term = &e.term, number
		case tagEntryIndex:
			e.Index, e.index = &e.index, number
		case tagEntryData:
			e.Data = data
			if frame-len(data) > maxPinned {
				e.Data = bytes.Clone(data)
			}
		default:
			return proto.Unmarshal(b, &e.Entry)
		}
	}
	return nil
}
