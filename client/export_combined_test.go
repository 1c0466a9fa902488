package client

// StartCombining makes c combine its next calls, however rare they are. It reports whether the
// server accepts that.
func StartCombining(c *Client) bool {
	conn := c.endpoints()[0].conn.Load()
	conn.open()
	conn.calls.Add(minCallsForStream)
	return conn.stream.Load() != nil
}
