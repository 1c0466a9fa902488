package cause

// OfStorage recognizes an error of a file system or of S3. Members report it only as a text.
func OfStorage(text string) (problem, next string) {
	says := func(phrases ...string) bool { return containsAny(text, phrases) }
	const resume = "; the backups then resume by themselves"
	switch {
	case says("HTTPS_PROXY", "proxyconnect"):
		return "an HTTP proxy blocks the backups", "repair the proxy or its rules, or restart every member with the storage in NO_PROXY"
	case says("dial tcp", "connect: "): // a firewall causes the same errors as a directory
	case says("no space left", "not enough space", "quota exceeded", "QuotaExceeded", "StorageFull"):
		return "the storage of the backups is full", "enlarge it" + resume
	case says("read-only file system"):
		return "the storage of the backups is read-only", "mount it writable on every member" + resume
	case says("permission denied", "operation not permitted"):
		return "the directory of the backups denies access", "let the user of the members read and write it" + resume
	case says("SignatureDoesNotMatch"):
		return "the storage of the backups rejects the signature",
			"correct the secret key in the S3 credentials of every member; if it is right, let no proxy change the headers or the path"
	case says("403 without an S3 error"):
		return "a proxy or firewall seems to block the backups", "let it pass the requests; if there is none, check the S3 credentials"
	case says("AccessDenied", "InvalidAccessKeyId", "ExpiredToken"):
		return "the storage of the backups rejects the credentials", "correct the S3 credentials of every member, or the policy of the bucket"
	case says("NoSuchBucket"):
		return "the bucket of the backups does not exist", "create it, or correct the destination of the backups"
	case says("RequestTimeTooSkewed"):
		return "the clock of the storage of the backups differs from that of the members", "synchronize the clocks with NTP" + resume
	case says("PermanentRedirect", "TemporaryRedirect", "AuthorizationHeaderMalformed"):
		return "the bucket of the backups is in another region", "correct backup-s3-region and backup-s3-endpoint of every member"
	case says("HTTP status 413", "EntityTooLarge"):
		return "the storage of the backups refuses large uploads", "raise the limit for requests in the storage or in its proxy" + resume
	case says("HTTP response to HTTPS client"):
		return "the storage of the backups does not use TLS", "correct backup-s3-endpoint of every member, or turn on TLS in the storage"
	case says(" redirects to "):
		return "the storage of the backups redirects the requests",
			"remove the redirect, or, if its target is your S3 server, set backup-s3-endpoint of every member to it"
	case says("not an S3 listing", "without an S3 error", "Last-Modified time format is invalid", "XML syntax error"):
		return "the storage of the backups does not answer like S3",
			"let backup-s3-endpoint lead to the S3 API, and not to a web page; behind a proxy, check its routes, its limits, and that S3 runs"
	case says("virtual host", "virtual-host", "VirtualHost", "PathStyle", "path-style", "SecondLevelDomainForbidden"):
		return "the storage of the backups demands virtual-hosted addresses",
			"no setting selects them: allow path-style requests in the storage, or choose another destination for the backups"
	case says("x509: "):
		return "the members reject the certificate of the storage of the backups", "renew it, or give every member its CA with backup-s3-ca"
	}
	return "", ""
}
