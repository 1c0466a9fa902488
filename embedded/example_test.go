package embedded_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/embedded"
)

func ExampleRun() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	work := func(ctx context.Context, db *concord.Node) error {
		fmt.Println(db.Name(), "is ready")
		_, err := db.Put(ctx, "greeting", "hello")
		return err // stops the member
	}
	err = embedded.Run(context.Background(), work, embedded.Name("app1"), embedded.Logger(slog.New(slog.DiscardHandler)),
		embedded.Set("data-dir", dir), embedded.Set("client-addr", "127.0.0.1:0"), embedded.Set("dns-addr", "off"))
	if err != nil {
		log.Fatal(err)
	}
	// Output: app1 is ready
}
