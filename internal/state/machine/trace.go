package machine

// flagTrace is set if a command ends with a trace context (1 to [MaxTrace] bytes), followed by the
// length of this context (1 byte). Apply ignores these bytes. The observers on each member read
// them.
const flagTrace = 1 << 4

// MaxTrace is the maximum length of a trace context in bytes.
const MaxTrace = 32

// AppendTrace appends a trace context to the encoded command cmd. Call it after [AppendCaller]. It
// ignores a trace context that is empty or longer than [MaxTrace].
func AppendTrace(cmd, trace []byte) []byte {
	if len(trace) == 0 || len(trace) > MaxTrace {
		return cmd
	}
	cmd[1] |= flagTrace
	return append(append(cmd, trace...), byte(len(trace)))
}

// TraceOf returns the trace context of a command, or nil. The result shares the memory of
// the command.
func TraceOf(command []byte) []byte {
	if len(command) < 2 || command[1]&flagTrace == 0 {
		return nil
	}
	d := decoder{data: command[2:]}
	return d.trace()
}

func (d *decoder) trace() []byte {
	if d.err != nil {
		return nil
	}
	end := len(d.data) - 1
	if end < 0 {
		d.fail(errTruncated)
		return nil
	}
	length := int(d.data[end])
	if length == 0 || length > MaxTrace || length > end {
		d.fail(errTruncated)
		return nil
	}
	begin := end - length
	trace := d.data[begin:end:end]
	d.data = d.data[:begin:begin]
	return trace
}
