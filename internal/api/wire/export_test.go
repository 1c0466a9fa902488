package wire

import "github.com/concord-kv/concord/kv"

// TableErrors returns the errors that have a row.
func TableErrors() (all []*kv.Error) {
	for _, row := range errorTable {
		all = append(all, row.err)
	}
	return all
}
