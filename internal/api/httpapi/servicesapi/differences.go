package servicesapi

import (
	"crypto/subtle"
	"fmt"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/api/httpapi"
)

// differenceSender sends events that contain only the changed instances.
type differenceSender struct {
	stream  *httpapi.Stream
	query   *query
	version int64 // of the list at the previous call of send

	// The state of the client.
	hasCopy     bool
	digest      httpapi.Digest
	massFailure bool
}

func newDifferenceSender(stream *httpapi.Stream, q *query) *differenceSender {
	s := &differenceSender{stream: stream, query: q, version: noVersion}
	if q.copied != nil {
		s.hasCopy = true
		s.digest = *q.copied
	}
	return s
}

func (s *differenceSender) bytes(list *healthyList) int64 { return list.bytesAfter(s.version) }

func (*differenceSender) updater(list *healthyList) *updater { return list.updater }

func (s *differenceSender) take(list *healthyList) (send func() error) {
	m := list.after(s.version)
	return func() error { return s.send(m) }
}

func (s *differenceSender) send(m missed) error {
	isFirst := s.version == noVersion
	s.version = m.version
	d := s.query.difference(s.digest, m)
	if s.hasCopy && d.digest == s.digest {
		if !isFirst && d.massFailure == s.massFailure {
			return nil
		}
		d.reset = false
		d.byID = nil
	}
	s.hasCopy = true
	s.digest = d.digest
	s.massFailure = d.massFailure
	return s.stream.SendParts("", d.encode)
}

// difference is the content of one event.
type difference struct {
	reset       bool
	byID        map[string]*listed // nil for a removed instance
	massFailure bool
	digest      httpapi.Digest
}

// difference returns the event for a client that has missed m, and whose copy has the given digest.
func (q *query) difference(digest httpapi.Digest, m missed) difference {
	d := difference{reset: m.reset, byID: map[string]*listed{}, massFailure: m.massFailure}
	if !m.reset {
		d.digest = digest
	}
	for _, c := range m.changes {
		if q.selects(c.before) {
			d.toggle(c.before)
			d.byID[c.before.instance.ID] = nil
		}
		if q.selects(c.after) {
			d.toggle(c.after)
			d.byID[c.after.instance.ID] = c.after
		}
	}
	return d
}

// toggle adds an instance to the digest, or removes it. The digest is the XOR of the hashes of the
// instances, so a change needs no pass over the others. Only a client that may register any
// instance anyway could construct a collision.
func (d *difference) toggle(l *listed) { subtle.XORBytes(d.digest[:], d.digest[:], l.hash[:]) }

// selects reports whether l is an instance with the ID and the tags of the query.
func (q *query) selects(l *listed) bool {
	if l == nil {
		return false
	}
	if q.id != "" && q.id != l.instance.ID {
		return false
	}
	return !slices.ContainsFunc(q.tags, func(tag string) bool { return !l.instance.HasTag(tag) })
}

// encode writes the JSON of wire.ServiceDifferences. It copies the encoded instances, so that
// thousands of streams do not encode each of them again.
func (d *difference) encode(send httpapi.Parts) (rest []byte) {
	out := []byte{'{'}
	if d.reset {
		out = append(out, `"reset":true,`...)
	}
	out = append(out, `"instances":[`...)
	var removed []string
	separator := ""
	for _, id := range slices.Sorted(maps.Keys(d.byID)) {
		if d.byID[id] == nil {
			removed = append(removed, id)
			continue
		}
		out = append(out, separator...)
		out = send.Flush(append(out, d.byID[id].text...))
		separator = ","
	}
	separator = `],"removed":[`
	for _, id := range removed {
		out = append(out, separator...)
		out = send.Flush(httpapi.AppendString(out, []byte(id)))
		separator = ","
	}
	return fmt.Appendf(out, `],"mass_failure":%t,"digest":"%s"}`, d.massFailure, d.digest)
}
