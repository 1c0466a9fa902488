package journal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Peer is the journal of another member. [Journal] implements it.
type Peer interface {
	// List returns the peer's journal files (segments) that contain any of the records requested by
	// r.
	List(ctx context.Context, r ListRequest) (Listing, error)
	// ReadFile reads up to [ChunkBytes], starting at offset, from a journal segment file that List
	// has returned.
	ReadFile(ctx context.Context, name string, offset int64) ([]byte, error)
}

// ChunkBytes is the size of the pieces in which a segment file of the change history is copied from
// another member.
const ChunkBytes = 512 << 10

// maxListed is the maximum number of files in a [Listing].
const maxListed = 256

// ListRequest asks another member about the journal records with the sequence numbers After+1 to
// Last. It is sent as JSON.
type ListRequest struct {
	ID     uint64         `json:"id,string"`
	Series machine.Series `json:"series"`
	After  uint64         `json:"after"`
	Last   uint64         `json:"last"`
}

// Listing is the response to a [ListRequest]. Members send it as JSON.
type Listing struct {
	// Files is sorted, newest first.
	Files []File `json:"files"`
	// Purged is the number of purge commands that the member has completed, by removing the purged
	// values from its files.
	Purged uint64 `json:"purged"`
	// Expired is the sequence number of the newest record that the member has deleted because of
	// the limits for age and size.
	Expired uint64 `json:"expired"`
}

// File describes a segment file. It contains the records with the sequence numbers After+1 to Last.
type File struct {
	Name  string `json:"name"`
	Size  int64  `json:"size"`
	After uint64 `json:"after"`
	Last  uint64 `json:"last"`
}

// List returns the files of this journal that contain requested records, newest first. It
// implements [Peer].
func (j *Journal) List(_ context.Context, r ListRequest) (Listing, error) {
	j.Flush()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed || r.ID != j.progress.ID || r.Series >= machine.SeriesCount {
		return Listing{}, kv.Errorf(kv.FailedPrecondition, "this member does not have the history %x", r.ID)
	}
	l := Listing{Purged: j.progress.Purged, Expired: j.progress.Expired[r.Series].Seq}
	for _, seg := range slices.Backward(j.series[r.Series].all(false)) {
		overlaps := seg.prev.Seq < r.Last && r.After < seg.last.Seq
		if overlaps && len(l.Files) < maxListed {
			l.Files = append(l.Files, File{Name: seg.name, Size: seg.size, After: seg.prev.Seq, Last: seg.last.Seq})
		}
	}
	return l, nil
}

// ReadFile returns a part of a file that [Journal.List] has named, from offset on. It implements
// [Peer].
func (j *Journal) ReadFile(_ context.Context, name string, offset int64) ([]byte, error) {
	if _, _, _, ok := parseSegmentName(name); !ok || offset < 0 {
		return nil, kv.Errorf(kv.InvalidArgument, "invalid position %d in the journal file %q", offset, name)
	}
	f, err := j.fs.OpenFile(j.path(name), os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data := make([]byte, ChunkBytes)
	n, err := f.ReadAt(data, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return data[:n], err
}

// Fill copies missing records from peers, newest first, and reports whether it has copied any. It
// copies only a few files per call, so that the caller can enforce the limits for age and size
// between calls. It must not be called during a replay of the Raft log.
func (j *Journal) Fill(ctx context.Context, peers []Peer) (copied bool) {
	s, err := j.snapshot()
	if err != nil {
		return false
	}
	for _, series := range [...]machine.Series{machine.Main, machine.Admin, machine.QuotaMain, machine.Busy, machine.QuotaBusy} {
		for _, g := range slices.Backward(s.gaps) {
			if g.series != series || g.expired || ctx.Err() != nil {
				continue
			}
			if j.fillGap(ctx, s.History, g, peers) {
				copied = true
				break // one file per series
			}
		}
	}
	return copied
}

// Missing returns the ranges of records that this journal lacks. [Journal.Fill] can copy them from
// other members. id must be the journal's current [machine.History.ID].
func (j *Journal) Missing(id uint64) (missing []ListRequest, err error) {
	s, err := j.snapshot()
	if err != nil {
		return nil, err
	}
	if s.History.ID != id {
		return nil, kv.Errorf(kv.FailedPrecondition, "this member does not have the history %x", id)
	}
	for _, g := range s.gaps {
		// Skip expired records, and those in SeriesBusy, which holds frequent writes such as
		// heartbeats.
		if !g.expired && g.series.Public() != kv.SeriesBusy {
			missing = append(missing, ListRequest{ID: id, Series: g.series, After: g.prev.Seq, Last: g.last.Seq})
		}
	}
	return missing, nil
}

// Intersect returns the ranges of journal records that are in both a and b.
func Intersect(a, b []ListRequest) (both []ListRequest) {
	for _, x := range a {
		for _, y := range b {
			y.After = max(x.After, y.After)
			y.Last = min(x.Last, y.Last)
			if x.Series == y.Series && y.After < y.Last {
				both = append(both, y)
			}
		}
	}
	return both
}

// fillGap tries to copy the missing records g from a peer. It copies at most one file per call.
func (j *Journal) fillGap(ctx context.Context, h *machine.History, g gap, peers []Peer) (copied bool) {
	expiredOnPeer := false
	mayExist := false // a peer has some of the records, or its answer is unusable
	for _, p := range peers {
		l, err := p.List(ctx, ListRequest{ID: h.ID, Series: g.series, After: g.prev.Seq, Last: g.last.Seq})
		// Check that this member still knows all purges (requests to erase old values) that the
		// peer has yet to apply. It must apply them itself to the files that it copies.
		_, purgesKnown := h.PurgesAfter(l.Purged)
		if err != nil || !purgesKnown {
			mayExist = true
			continue
		}
		if l.Expired >= g.last.Seq {
			expiredOnPeer = true
		}
		if len(l.Files) > 0 {
			mayExist = true
		}
		for _, f := range l.Files {
			if !j.hasRoomFor(f.Size) {
				return false
			}
			n, err := j.copyFile(ctx, p, f, l.Purged, g)
			j.copied.Add(n)
			if n > 0 {
				return true
			}
			if err != nil {
				j.log.Debug("cannot copy a file of the journal from another member", "file", f.Name, "error", err)
				break
			}
		}
	}
	if expiredOnPeer && !mayExist {
		j.markExpired(h.ID, g)
	}
	return false
}

func (j *Journal) hasRoomFor(size int64) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.space.Budget-j.stats.Load().Bytes > 2*size // for the download and the segment
}

// markExpired marks the missing records g as expired, so that this member stops asking its peers
// for them.
func (j *Journal) markExpired(id uint64, g gap) {
	j.mu.Lock()
	defer j.mu.Unlock()
	// Do nothing unless all records before the gap g have expired, because records must expire in
	// order.
	if j.closed || id != j.progress.ID || j.progress.Expired[g.series].Seq != g.prev.Seq {
		return
	}
	j.progress.Expired[g.series] = g.last
	if err := j.saveProgress(); err != nil {
		j.report("cannot save the state of the journal", err)
	}
	j.publishStats()
}

// copyFile copies missing records from a peer's file, and returns how many it has added.
func (j *Journal) copyFile(ctx context.Context, p Peer, f File, purged uint64, g gap) (records uint64, err error) {
	series, id, _, ok := parseSegmentName(f.Name)
	if !ok || series != g.series {
		return 0, fmt.Errorf("invalid name %q", f.Name)
	}
	const name = "copy" + tempSuffix
	defer j.remove(name)
	if err := j.download(ctx, p, f, name); err != nil {
		return 0, err
	}
	j.rewriting.Lock()
	defer j.rewriting.Unlock()
	j.mu.Lock()
	h := j.position.History
	j.mu.Unlock()
	// Get the purges (requests to erase old values) that the peer has not applied yet. They must be
	// applied to the downloaded file.
	purges, complete := h.PurgesAfter(purged)
	s, err := j.loadSegment(name, id, series)
	if err != nil || s.empty() {
		return 0, err
	}
	if !complete || id != h.ID { // the history can have changed during the download
		return 0, nil
	}
	parts, err := j.rewrite(s, g.prev.Seq, g.last.Seq, purges)
	if err != nil {
		return 0, err
	}
	if !j.replace(nil, parts) {
		return 0, nil
	}
	for _, part := range parts {
		records += part.last.Seq - part.prev.Seq
	}
	return records, nil
}

func (j *Journal) download(ctx context.Context, p Peer, f File, name string) error {
	if err := j.makeDir(); err != nil {
		return err
	}
	out, err := j.fs.OpenFile(j.path(name), os.O_WRONLY|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	for offset := int64(0); offset < f.Size && err == nil; {
		var data []byte
		data, err = p.ReadFile(ctx, f.Name, offset)
		if len(data) == 0 {
			break
		}
		data = data[:min(int64(len(data)), f.Size-offset)]
		_, err = out.WriteAt(data, offset)
		offset += int64(len(data))
	}
	return errors.Join(err, out.Close())
}
