package wire

// TLSRequiredHeader is the header of the response with which a port that requires TLS refuses a
// plain HTTP request. The member has not read that request.
const TLSRequiredHeader = "Concord-Tls-Required"
