package fakereplica

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/snapshot"
)

// Snapshots is a replica.SnapshotStore in memory.
type Snapshots struct {
	mu    sync.Mutex
	Metas []snapshot.Meta // newest first
	Data  map[uint64][]byte
	Full  atomic.Bool // Create fails
}

func NewSnapshots() *Snapshots { return &Snapshots{Data: map[uint64][]byte{}} }

func (s *Snapshots) List() []snapshot.Meta {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.Metas)
}

func (s *Snapshots) Create(m snapshot.Meta, write func(io.Writer) error) (snapshot.Meta, error) {
	if s.Full.Load() {
		return m, syscall.ENOSPC
	}
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return m, err
	}
	m.Size = int64(b.Len())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Metas = append(s.Metas, m)
	slices.SortFunc(s.Metas, func(a, b snapshot.Meta) int { return cmp.Compare(b.Index, a.Index) })
	s.Data[m.Index] = b.Bytes()
	return m, nil
}

func (s *Snapshots) Open(index uint64) (io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	data, ok := s.Data[index]
	if !ok {
		return nil, fmt.Errorf("no snapshot at index %d", index)
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// sentSnapshot is the format of SendTo.
type sentSnapshot struct {
	Meta snapshot.Meta
	Data []byte
}

func (s *Snapshots) SendTo(index uint64, w io.Writer) error {
	s.mu.Lock()
	i := slices.IndexFunc(s.Metas, func(m snapshot.Meta) bool { return m.Index == index })
	if i < 0 {
		s.mu.Unlock()
		return fmt.Errorf("no snapshot at index %d", index)
	}
	sent := sentSnapshot{s.Metas[i], s.Data[index]}
	s.mu.Unlock()
	return gob.NewEncoder(w).Encode(sent)
}

func (s *Snapshots) Receive(r io.Reader) (snapshot.Meta, error) {
	var sent sentSnapshot
	if err := gob.NewDecoder(r).Decode(&sent); err != nil {
		return sent.Meta, err
	}
	return s.Create(sent.Meta, func(w io.Writer) error { _, err := w.Write(sent.Data); return err })
}

func (s *Snapshots) Retain(n int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.Metas) > n {
		last := s.Metas[len(s.Metas)-1]
		delete(s.Data, last.Index)
		s.Metas = s.Metas[:len(s.Metas)-1]
	}
	return nil
}

func (s *Snapshots) Remove(index uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.Data, index)
	s.Metas = slices.DeleteFunc(s.Metas, func(m snapshot.Meta) bool { return m.Index == index })
	return nil
}
