package journal

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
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

// load rebuilds the journal's list of segments from the files on disk. It uses only files with the
// given history ID; see [machine.History.ID].
func (j *Journal) load(id uint64) {
	for s := range j.series {
		j.seal(machine.Series(s))
		j.series[s] = series{}
	}
	j.progress = j.loadProgress(id)
	j.unusedRemoved = false
	names, err := j.fs.ReadDir(j.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		j.report(logged.JournalUnlisted, err)
	}
	var found [machine.SeriesCount][]*segment
	for _, name := range names {
		series, owner, number, ok := parseSegmentName(name)
		j.lastNumber.Store(max(j.lastNumber.Load(), number))
		if !ok || owner != id {
			continue
		}
		s, err := j.loadSegment(name, id, series)
		switch {
		case err != nil:
			j.report(logged.JournalUnreadable, err)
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

// adopt adds segment files that were found on disk to the given series. A series is a separately
// stored part of the journal, such as the administrative changes.
func (j *Journal) adopt(series machine.Series, list []*segment) {
	slices.SortFunc(list, func(a, b *segment) int {
		return cmp.Or(cmp.Compare(a.prev.Seq, b.prev.Seq), cmp.Compare(b.last.Seq, a.last.Seq), cmp.Compare(a.name, b.name))
	})
	s := &j.series[series]
	end := uint64(0) // the last record of the adopted segments
	for _, seg := range list {
		// Delete a segment whose records overlap those of the previous segment. It is a copy, left
		// by a crash while the original file was being rewritten.
		if seg.prev.Seq < end {
			j.remove(seg.name)
			continue
		}
		j.seal(series)
		end = seg.last.Seq
		if seg.sealed() {
			s.segments = append(s.segments, seg)
			continue
		}
		var err error
		s.active, err = j.resume(seg)
		if err == nil {
			continue
		}
		// Appending to this segment file is not possible, for example because a power failure has
		// left holes in it. Copy its readable records to new files. Replaying the Raft log
		// recreates the lost records.
		parts, err := j.rewrite(seg, 0, math.MaxUint64, nil)
		if err != nil {
			j.report(logged.JournalUnrepaired, err)
			seg.hasHoles = hasHoles(seg.headers)
			parts = []*segment{seg}
		} else {
			j.remove(seg.name)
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
	s.size, err = r.file.Size()
	if err != nil {
		return nil, err
	}
	err = r.readFooter()
	if isDamage(err) { // this includes a segment that was never sealed
		s.footer = 0
		s.indexSize = 0
		s.headers, err = r.scanHeaders()
		r.table = s.headers
	}
	if err != nil || len(r.table) == 0 {
		return s, err
	}
	s.summarize(r.table)
	return s, nil
}

// readFooter reads the metadata at the end of a finished segment file: first the fixed-size
// trailer, then the block headers that it points to.
func (r *reader) readFooter() error {
	t, err := r.read(nil, r.size-trailerSize, trailerSize)
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	r.footer = int64(le.Uint64(t))
	r.blocks = int(le.Uint32(t[8:]))
	r.indexSize = int64(le.Uint32(t[12:]))
	intact := string(t[20:]) == trailerMagic && le.Uint32(t[16:]) == checksum(r.id, t[:16])
	if !intact || r.footer <= 0 {
		return r.damaged(errChecksum)
	}
	return r.loadHeaders()
}

// scanHeaders finds the blocks of a file without a valid footer. It skips damaged parts.
func (r *reader) scanHeaders() (headers []header, err error) {
	var data []byte
	for offset, size := int64(0), int64(headerSize); offset+headerSize <= r.size; {
		data, err = r.read(data, offset, min(size, r.size-offset))
		if isDamage(err) {
			offset += size // an unreadable sector
			continue
		}
		if err != nil {
			return nil, err
		}
		h, ok := parseHeader(data, r.id, offset)
		complete := ok && h.end() <= r.size
		// Check that this block has newer records than the previous one. This keeps the scan from
		// mistaking the file's footer, which repeats all block headers, for further blocks.
		inOrder := headers == nil || h.after(&headers[len(headers)-1])
		if complete && inOrder {
			headers = append(headers, h)
			offset = h.end()
			size = headerSize
			continue
		}
		// Continue at the next position at which a header can start.
		if at := bytes.Index(data[1:], []byte(blockMagic)); at >= 0 {
			offset += 1 + int64(at)
			size = headerSize
		} else {
			offset += int64(len(data) - len(blockMagic)) // the magic bytes can start at the end of data
			size = blockBytes
		}
	}
	return headers, nil
}

// after reports whether the records of the block with the header h come after those of the block
// with the header p. The two blocks need not be adjacent.
func (h *header) after(p *header) bool {
	startsLater := h.prev.Seq > p.prev.Seq || h.before > p.before
	return h.prev.Seq >= p.last.Seq && startsLater
}

// fitsNeighbours reports whether block i of a journal file continues exactly where block i-1 ends.
// It also checks that the file neither starts nor ends in the middle of a record.
func fitsNeighbours(headers []header, i int) bool {
	h := &headers[i]
	if i == len(headers)-1 && h.open() {
		return false
	}
	if i == 0 {
		return h.before == 0
	}
	return h.follows(&headers[i-1])
}

// hasHoles reports whether a block is missing before the last one.
func hasHoles(headers []header) bool {
	end := int64(0)
	for i := range headers {
		if headers[i].offset != end {
			return true
		}
		end = headers[i].end()
	}
	return false
}

// resume verifies a segment that has no footer, and returns a builder that appends further records
// to its file.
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
		if h.offset != end || !fitsNeighbours(r.table, i) {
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
			b.addToIndex(blk.changes[k].key, i)
		}
	}
	if err := f.Truncate(end); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	b.written.size = end
	b.startBlock(s.last)
	return b, nil
}
