package output

// Effect says what a plan does to the keys, for its confirmation.
func Effect(changes, deletions int) string {
	write, remove := "write "+Count(changes-deletions, "key"), "delete "+Count(deletions, "key")
	switch deletions {
	case 0:
		return write
	case changes:
		return remove
	}
	return write + " and " + remove
}
