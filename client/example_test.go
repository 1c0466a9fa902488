package client_test

import (
	"log"

	"github.com/concord-kv/concord/client"
)

// A client connects to a cluster on other machines. It has the same methods as an embedded member.
func ExampleNew() {
	db, err := client.New(client.Config{
		Endpoints:     []string{"10.0.0.1:2379", "10.0.0.2:2379"},
		EndpointOrder: client.RandomOrder, // spreads many clients over the members
	})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
}
