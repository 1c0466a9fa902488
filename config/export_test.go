package config

// DecodeFields returns the value that [Bind] makes of the keys in v.
func DecodeFields[T any](prefix string, defaults T, v *View) (T, error) {
	return fieldDecoder(prefix, defaults)(v)
}
