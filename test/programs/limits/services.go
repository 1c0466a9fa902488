package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/concord-kv/concord/service"
)

// readServices reads a service with 2 MiB of metadata. It then opens watches for this service and
// never reads their events.
func (b *badClients) readServices(ctx context.Context) error {
	tags := make([]string, 10)
	for i := range tags {
		tags[i] = fmt.Sprint("t", i)
	}
	in := service.Instance{Address: "10.0.0.1", Port: 80, Tags: tags, Meta: map[string]string{"a": strings.Repeat("x", 8000)}}
	for i := range 256 {
		if _, err := b.put(ctx, fmt.Sprint(service.Prefix, "web/", i), string(in.Value())); err != nil {
			return err
		}
	}
	if err := b.requestAtOnce(ctx, b.readers, served, http.MethodGet, "/v1/services/web", ""); err != nil {
		return err
	}
	err := b.sendUnread(b.streams, func(i int) (method, path, body string) {
		// Give the watches different tag filters, so that the member cannot share one copy of an
		// event among them.
		return "GET", "/v1/services/web?watch&" + url.Values{"tag": {tags[i%10], tags[i/10%10], tags[i/100%10]}}.Encode(), ""
	})
	if err != nil {
		return err
	}
	return b.settle(ctx)
}
