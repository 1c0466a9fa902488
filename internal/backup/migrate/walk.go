package migrate

import (
	"bytes"
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// visitor receives a key of the source and the same key of the target. One of them can be nil.
type visitor func(s, t *kv.KeyValue) error

// walk visits the selected keys of both stores in key order.
func (c *Copier) walk(ctx context.Context, visit visitor) error {
	return walkCursors(ctx, newCursor(pager.ReaderFunc(c.plan.From.Page), c.key, c.end), c.targetCursor(c.key, c.end), visit)
}

// walkOutside visits the keys of the target that are not selected.
func (c *Copier) walkOutside(ctx context.Context, visit visitor) error {
	none, unbounded := &cursor{ended: true}, []byte{0}
	if !bytes.Equal(c.key, unbounded) {
		if err := walkCursors(ctx, none, c.targetCursor(unbounded, c.key), visit); err != nil {
			return err
		}
	}
	if kv.FromKey(c.end) {
		return nil
	}
	return walkCursors(ctx, none, c.targetCursor(c.end, unbounded), visit)
}

func (c *Copier) targetCursor(key, end []byte) *cursor {
	return newCursor(pager.ReaderFunc(func(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
		r.Revision = 0 // the copy writes to the target, which can compact the revision of the first page
		return c.plan.To.Range(ctx, r)
	}), key, end)
}

func walkCursors(ctx context.Context, from, to *cursor, visit visitor) error {
	for {
		s, err := from.peek(ctx)
		if err != nil {
			return err
		}
		t, err := to.peek(ctx)
		if err != nil {
			return err
		}
		switch {
		case s == nil && t == nil:
			return nil
		case s == nil || t == nil:
		case bytes.Compare(s.Key, t.Key) < 0:
			t = nil
		case bytes.Compare(s.Key, t.Key) > 0:
			s = nil
		}
		if err := visit(s, t); err != nil {
			return err
		}
		if s != nil {
			from.pop()
		}
		if t != nil {
			to.pop()
		}
	}
}

// cursor iterates over the keys of a range, except the working state of a cluster.
type cursor struct {
	pages    pager.Pager
	buffered []kv.KeyValue
	ended    bool
}

func newCursor(s pager.Reader, key, end []byte) *cursor {
	return &cursor{pages: pager.Pager{Store: s, Rest: kv.Range{Key: key, End: end}}}
}

// peek returns the next key without removing it, or nil at the end of the range.
func (c *cursor) peek(ctx context.Context) (*kv.KeyValue, error) {
	for len(c.buffered) == 0 {
		if c.ended {
			return nil, nil
		}
		page, err := c.pages.Next(ctx, 0)
		if err != nil {
			return nil, err
		}
		c.buffered = slices.DeleteFunc(page.KVs, func(k kv.KeyValue) bool { return isWorkingState(k.Key) })
		c.ended = !page.More
	}
	return &c.buffered[0], nil
}

func (c *cursor) pop() { c.buffered = c.buffered[1:] }
