package diagnosis

// WithPublicCause adds to err what 'concord doctor' says about it. The rules of [Refusal] apply to
// the texts. If next is empty, the finding has the usual advice for err.
func WithPublicCause(err error, cause, next string) error {
	return &publicError{error: err, cause: cause, next: next}
}

type publicError struct {
	error
	cause, next string
}

func (e *publicError) Unwrap() error { return e.error }

func (e *publicError) PublicCause() (cause, next string) { return e.cause, e.next }
