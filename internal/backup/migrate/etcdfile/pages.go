package etcdfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"math"
	"os"
)

// This file writes a new bbolt database from sorted records, one page after the other. It does not
// use the bbolt library, because that would keep several copies of up to four large values in
// memory, which can exceed the memory limit of the member. Source of the format: bbolt 1.4,
// internal/common/page.go and meta.go.
const (
	pageSize = 4096
	// A bbolt page starts with a header, followed by one fixed-size descriptor (an element) per
	// record. The keys and values come last.
	pageHeaderBytes, elementBytes = 16, 16
	metaPages                     = 2

	branchPage, leafPage, metaPage = 1, 2, 4 // flags of a page
	bucketElement                  = 1       // flag of an element whose value is a bucket

	boltMagic, boltVersion = 0xED0CDAED, 2
	noFreelist             = math.MaxUint64 // bbolt finds the free pages when it opens the file
)

const (
	// branchChildren is the maximum number of children of a branch page.
	branchChildren = 100
	// A leaf page is complete when it reaches largeLeaf bytes, even if it has only one record.
	largeLeaf = 16 * pageSize
)

// element is a record in a leaf page, or a reference to a child in a branch page.
type element struct {
	key, value []byte
	child      uint64
}

// pageWriter appends bbolt pages to a file. Its method finish returns the first write error.
type pageWriter struct {
	file *os.File
	out  *bufio.Writer
	next uint64 // number of the next page
}

func newPageWriter(f *os.File) *pageWriter {
	p := &pageWriter{file: f, out: bufio.NewWriterSize(f, 256<<10), next: metaPages}
	_, _ = p.out.Write(make([]byte, metaPages*pageSize))
	return p
}

// SignatureSize is the number of bytes that HasSignature needs: a page header and the magic number.
const SignatureSize = 20

// HasSignature reports whether head is the start of a database file of etcd.
func HasSignature(head []byte) bool {
	return len(head) >= SignatureSize && binary.NativeEndian.Uint32(head[SignatureSize-4:]) == boltMagic
}

func pagesFor(size int) int { return (size + pageSize - 1) / pageSize }

func appendPageHeader(b []byte, number uint64, flags uint16, count, pages int) []byte {
	b = binary.NativeEndian.AppendUint64(b, number)
	b = binary.NativeEndian.AppendUint16(b, flags)
	b = binary.NativeEndian.AppendUint16(b, uint16(count))
	return binary.NativeEndian.AppendUint32(b, uint32(pages-1))
}

// write writes a bbolt leaf or branch page with its overflow pages, and returns the element for the
// parent page. elementFlags is used only for leaf pages.
func (p *pageWriter) write(flags uint16, elementFlags uint32, elements []element) (reference element, err error) {
	size := pageHeaderBytes + elementBytes*len(elements)
	table := make([]byte, 0, elementBytes*len(elements))
	for i, e := range elements {
		position := uint32(size - pageHeaderBytes - elementBytes*i) // of the key, from the start of its element
		fields := [...]uint32{elementFlags, position, uint32(len(e.key)), uint32(len(e.value))}
		if flags == leafPage {
			table, _ = binary.Append(table, binary.NativeEndian, fields[:]) // never fails for this type
		} else {
			table, _ = binary.Append(table, binary.NativeEndian, fields[1:3])
			table = binary.NativeEndian.AppendUint64(table, e.child)
		}
		size += len(e.key) + len(e.value)
	}
	reference.child = p.next
	if len(elements) > 0 {
		reference.key = elements[0].key
	}
	_, _ = p.out.Write(appendPageHeader(nil, p.next, flags, len(elements), pagesFor(size)))
	_, _ = p.out.Write(table)
	for _, e := range elements {
		_, _ = p.out.Write(e.key)
		_, _ = p.out.Write(e.value)
	}
	_, err = p.out.Write(make([]byte, pagesFor(size)*pageSize-size))
	p.next += uint64(pagesFor(size))
	return reference, err
}

// finish writes the root bucket, which lists the buckets in name order, and the bbolt meta pages.
func (p *pageWriter) finish(buckets []element) error {
	root, _ := p.write(leafPage, bucketElement, buckets)
	if err := p.out.Flush(); err != nil {
		return err
	}
	for number := range uint64(metaPages) {
		page := appendPageHeader(nil, number, metaPage, 0, 1)
		page, _ = binary.Append(page, binary.NativeEndian, []uint32{boltMagic, boltVersion, pageSize, 0})
		// bbolt meta fields: root page, bucket sequence, freelist page, page count, transaction ID.
		page, _ = binary.Append(page, binary.NativeEndian, []uint64{root.child, 0, noFreelist, p.next, number})
		sum := fnv.New64a()
		sum.Write(page[pageHeaderBytes:])
		if _, err := p.file.WriteAt(binary.NativeEndian.AppendUint64(page, sum.Sum64()), int64(number*pageSize)); err != nil {
			return err
		}
	}
	return nil
}

// bucketWriter writes the B+ tree of one bucket.
type bucketWriter struct {
	pages   *pageWriter
	lastKey []byte
	// leaf collects the records for the next leaf page. leafBytes is their encoded size.
	leaf      []element
	leafBytes int
	leaves    []element
}

var errOrder = errors.New("cannot write the etcd database file: the keys of a bucket are not sorted")

// add adds a record without copying key and value. Keys must be added in ascending order.
func (b *bucketWriter) add(key, value []byte) (err error) {
	if bytes.Compare(key, b.lastKey) <= 0 {
		return errOrder
	}
	size := elementBytes + len(key) + len(value)
	used := pageHeaderBytes + b.leafBytes
	if len(b.leaf) >= 2 && pagesFor(used+size) > pagesFor(used) {
		err = b.writeLeaf()
	}
	b.lastKey = key
	b.leaf = append(b.leaf, element{key: key, value: value})
	b.leafBytes += size
	if b.leafBytes >= largeLeaf {
		err = b.writeLeaf()
	}
	return err
}

func (b *bucketWriter) writeLeaf() error {
	reference, err := b.pages.write(leafPage, 0, b.leaf)
	clear(b.leaf)
	b.leaves = append(b.leaves, reference)
	b.leaf = b.leaf[:0]
	b.leafBytes = 0
	return err
}

// finish writes the remaining pages and returns the bbolt bucket header: root page and sequence.
func (b *bucketWriter) finish() []byte {
	if len(b.leaf) > 0 || len(b.leaves) == 0 {
		_ = b.writeLeaf() // pageWriter.finish returns the error
	}
	level := b.leaves
	for len(level) > 1 {
		// Distribute the children evenly, because bbolt needs at least two per branch page.
		parents := make([]element, (len(level)+branchChildren-1)/branchChildren)
		for i := range parents {
			parents[i], _ = b.pages.write(branchPage, 0, level[i*len(level)/len(parents):(i+1)*len(level)/len(parents)])
		}
		level = parents
	}
	const sequence = 0
	return binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(nil, level[0].child), sequence)
}
