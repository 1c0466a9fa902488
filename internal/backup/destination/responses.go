package destination

import (
	"bytes"
	"fmt"
	"html"
	"io"
	"net/http"
	"regexp"
	"strings"
)

// foreignResponse describes a response that is not from S3, and so proves nothing about the bucket.
type foreignResponse string

func (f foreignResponse) Error() string { return string(f) }

var (
	// listingElement is lenient, because S3 servers differ in the root element.
	listingElement = regexp.MustCompile(`<([\w-]+:)?(List|Contents|IsTruncated|KeyCount)`)
	errorElement   = regexp.MustCompile(`<([\w-]+:)?Error[\s>]`)
	markup         = regexp.MustCompile(`(?is)<style.*?</style>|<script.*?</script>|<[^>]*>`)
)

// responseGuard turns a foreign response into an error. The S3 client goes by the status, and would
// take the page of a proxy as an empty listing, an upload, a deletion, or a missing bucket.
type responseGuard struct{ http.RoundTripper }

func (g responseGuard) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := g.RoundTripper.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	body := response.Body
	var start bytes.Buffer
	if err := checkResponse(r, response, io.TeeReader(body, &start)); err != nil {
		_ = body.Close()
		return nil, err
	}
	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&start, body), body}
	return response, nil
}

func checkResponse(r *http.Request, response *http.Response, body io.Reader) error {
	status, query := response.StatusCode, r.URL.Query()
	isListing := status == http.StatusOK && query.Has("list-type")
	if response.Header.Get("X-Amz-Request-Id") != "" && !isListing {
		return nil
	}
	if to, err := response.Location(); err == nil && status/100 == 3 { // the rest of the URL can contain a secret
		return foreignResponse(fmt.Sprintf("HTTP status %d redirects to %s://%s", status, to.Scheme, to.Host))
	}
	limit := int64(16 << 10)
	if isListing { // read all 1,000 names, because the client repeats a request only if it fails here
		limit = 64 << 20
	}
	start, err := io.ReadAll(io.LimitReader(body, limit))
	if err != nil {
		return err
	}
	isPage := status == http.StatusOK && strings.HasPrefix(http.DetectContentType(start), "text/html")
	isOfS3, fault := !isPage, "without an S3 error or request ID"
	switch {
	case isListing:
		isOfS3, fault = listingElement.Match(start), "with a text that is not an S3 listing"
	case status == http.StatusForbidden && query.Has("location"): // the client continues with the default region
	case status/100 != 2:
		isOfS3 = errorElement.Match(start)
	case r.Method == http.MethodPut:
		isOfS3 = !isPage && response.Header.Get("ETag") != ""
	case r.Method == http.MethodDelete:
		isOfS3 = status == http.StatusNoContent
	}
	if isOfS3 {
		return nil
	}
	return foreignResponse(strings.TrimSuffix(fmt.Sprintf("HTTP status %d %s: %s", status, fault, headline(start)), ": "))
}

// headline returns the first text of a page, which is usually its title.
func headline(page []byte) string {
	line, _, _ := strings.Cut(strings.TrimSpace(markup.ReplaceAllString(string(page), "\n")), "\n")
	return html.UnescapeString(line)
}
