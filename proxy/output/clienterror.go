package output

// ClientError is a failure to read from or write to the client: the session ends.
type ClientError struct{ Err error }

func (e *ClientError) Error() string { return "client: " + e.Err.Error() }

func (e *ClientError) Unwrap() error { return e.Err }
