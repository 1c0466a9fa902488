package journal

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/state/machine"
)

const (
	segmentSuffix = ".seg"
	stateName     = "state.json"
	tempSuffix    = ".tmp"
)

func segmentName(series machine.Series, id, number uint64) string {
	return fmt.Sprintf("%v-%016x-%08d%s", series, id, number, segmentSuffix)
}

func parseSegmentName(name string) (series machine.Series, id, number uint64, ok bool) {
	fields := strings.Split(strings.TrimSuffix(name, segmentSuffix), "-")
	if len(fields) != 3 {
		return 0, 0, 0, false
	}
	id, _ = strconv.ParseUint(fields[1], 16, 64) // after an error, the comparison below fails
	number, _ = strconv.ParseUint(fields[2], 10, 64)
	for series = range machine.SeriesCount {
		if segmentName(series, id, number) == name {
			return series, id, number, true
		}
	}
	return 0, 0, 0, false
}

// progress is the content of the file stateName. If the file is lost, the journal repeats some work.
type progress struct {
	ID uint64 `json:"id,string"`
	// Purged is the number of purges that all segments include.
	Purged uint64 `json:"purged"`
	// Expired contains the newest records that the limits for age and size have removed.
	Expired machine.Marks `json:"expired"`
}

func (j *Journal) loadProgress(id uint64) progress {
	var p progress
	f, err := j.fs.OpenFile(j.path(stateName), os.O_RDONLY)
	if err != nil {
		return progress{ID: id}
	}
	defer f.Close()
	data := make([]byte, 4<<10)
	n, _ := f.ReadAt(data, 0) // the checksum shows whether it is complete
	text, sum, _ := bytes.Cut(data[:n], []byte("\n"))
	if string(sum) != fmt.Sprintf("%08x\n", checksum(id, text)) || json.Unmarshal(text, &p) != nil || p.ID != id {
		return progress{ID: id}
	}
	return p
}

func (j *Journal) saveProgress() error {
	text, err := json.Marshal(j.progress)
	if err != nil {
		return err
	}
	return j.saveFile(stateName, fmt.Appendf(text, "\n%08x\n", checksum(j.progress.ID, text)))
}

func (j *Journal) saveFile(name string, data []byte) error {
	if err := j.fs.MkdirAll(j.dir); err != nil {
		return err
	}
	temp := j.path(name + tempSuffix)
	f, err := j.fs.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return errors.Join(j.fs.Rename(temp, j.path(name)), j.fs.SyncDir(j.dir))
}

// load replaces the segments in memory by those of the history id.
func (j *Journal) load(id uint64) {
	for s := range j.series {
		j.seal(machine.Series(s))
		j.series[s] = series{}
	}
	j.progress, j.tidy = j.loadProgress(id), false
	names, err := j.fs.ReadDir(j.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		j.report("cannot list the files of the journal", err)
	}
	var found [machine.SeriesCount][]*segment
	for _, name := range names {
		series, owner, number, ok := parseSegmentName(name)
		j.lastNumber.Store(max(j.lastNumber.Load(), number))
		if !ok || owner != id {
			continue
		}
		switch s, err := j.loadSegment(name, id, series); {
		case err != nil:
			j.report("cannot read a file of the journal", err)
		case s.empty():
			j.remove(name)
		default:
			found[series] = append(found[series], s)
		}
	}
	for series, list := range found {
		j.adopt(machine.Series(series), list)
	}
}

// adopt adds the segments that load has found. Segments overlap if a crash has interrupted a rewrite. The
// original is then kept.
func (j *Journal) adopt(series machine.Series, list []*segment) {
	slices.SortFunc(list, func(a, b *segment) int {
		return cmp.Or(cmp.Compare(a.prev.Seq, b.prev.Seq), cmp.Compare(b.last.Seq, a.last.Seq), cmp.Compare(a.name, b.name))
	})
	s, end := &j.series[series], uint64(0)
	for _, g := range list {
		if g.prev.Seq < end {
			j.remove(g.name)
			continue
		}
		j.seal(series)
		end = g.last.Seq
		if g.sealed() {
			s.segments = append(s.segments, g)
			continue
		}
		var err error
		if s.active, err = j.resume(g); err == nil {
			continue
		}
		// After a power failure, an unsynced file can have holes. The replay of the Raft log fills them.
		parts, err := j.rewrite(g, 0, math.MaxUint64, nil)
		if err != nil {
			j.report("cannot repair a file of the journal", err)
			parts = []*segment{g}
		} else {
			j.remove(g.name)
		}
		s.segments = append(s.segments, parts...)
	}
}

// loadSegment reads the description of a file.
func (j *Journal) loadSegment(name string, id uint64, series machine.Series) (*segment, error) {
	s := &segment{id: id, series: series, name: name}
	r, err := j.openReader(s)
	if err != nil {
		return nil, err
	}
	defer r.close()
	if s.size, err = r.file.Size(); err != nil {
		return nil, err
	}
	if err = r.readFooter(); isDamage(err) {
		s.footer, s.indexSize = 0, 0
		s.headers, err = r.scanHeaders()
		r.table = s.headers
	}
	if err != nil || len(r.table) == 0 {
		return s, err
	}
	s.summarize(r.table)
	return s, nil
}

func isDamage(err error) bool { return errors.As(err, new(*damageError)) }

func (r *reader) readFooter() error {
	t, err := r.read(nil, r.size-trailerSize, trailerSize)
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	r.footer, r.blocks, r.indexSize = int64(le.Uint64(t)), int(le.Uint32(t[8:])), int64(le.Uint32(t[12:]))
	if string(t[20:]) != trailerMagic || le.Uint32(t[16:]) != checksum(r.id, t[:16]) || r.footer <= 0 {
		return &damageError{r.name, errChecksum}
	}
	return r.loadHeaders()
}

// scanHeaders finds the blocks of a file without a valid footer. It skips damaged parts.
func (r *reader) scanHeaders() (headers []header, err error) {
	var data []byte
	for offset, size := int64(0), int64(headerSize); offset+headerSize <= r.size; {
		if data, err = r.read(data, offset, min(size, r.size-offset)); isDamage(err) {
			offset += size // an unreadable sector
			continue
		} else if err != nil {
			return nil, err
		}
		// The copies of the headers in the footer are not in ascending order.
		if h, ok := parseHeader(data, r.id, offset); ok && h.end() <= r.size && (headers == nil || h.after(&headers[len(headers)-1])) {
			headers, offset, size = append(headers, h), h.end(), headerSize
		} else if at := bytes.Index(data[1:], []byte(blockMagic)); at >= 0 {
			offset, size = offset+1+int64(at), headerSize
		} else {
			offset, size = offset+int64(len(data)-len(blockMagic)), blockBytes
		}
	}
	return headers, nil
}

func (h *header) after(p *header) bool {
	return h.prev.Seq >= p.last.Seq && (h.prev.Seq > p.prev.Seq || h.before > p.before)
}

// resume verifies a segment without a footer, and returns a builder that continues it.
func (j *Journal) resume(s *segment) (*builder, error) {
	f, err := j.fs.OpenFile(j.path(s.name), os.O_RDWR)
	if err != nil {
		return nil, err
	}
	b := &builder{j: j, file: f, written: *s, unsynced: true}
	b.written.index = new(index)
	r := &reader{segment: s, file: f, table: s.headers}
	var blk block
	end := int64(0)
	for i := range r.table {
		h := &r.table[i]
		if h.offset != end || i == 0 && h.before > 0 || i > 0 && !h.follows(&r.table[i-1]) || i == len(r.table)-1 && h.open() {
			return nil, errors.Join(errChecksum, f.Close())
		}
		if err := cmp.Or(r.readBlock(&blk, i), r.loadValues(&blk)); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		end = h.end()
		if i == 0 {
			b.firstTime = blk.records[0].Mark.Time
		}
		for k := range blk.changes {
			if x := b.written.index; x != nil && !x.add(blk.changes[k].key, i) {
				b.written.index = nil
			}
		}
	}
	if err := f.Truncate(end); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	b.written.size = end
	b.startBlock(s.last)
	return b, nil
}
