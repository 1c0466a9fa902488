// Package spelling compares names, so that an error can contain the name that the user probably
// meant.
package spelling

// Distance returns the Levenshtein distance between a and b: the number of letters
// to insert, delete or replace. Source: Wagner and Fischer, "The String-to-String
// Correction Problem", JACM 21(1), 1974.
func Distance(a, b string) int {
	row := make([]int, len(b)+1) // distances between a prefix of a and the prefixes of b
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		corner := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := corner
			if a[i] != b[j] {
				change++
			}
			corner = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
