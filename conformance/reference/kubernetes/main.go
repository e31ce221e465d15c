// A workload of Kubernetes users against the API server that the variables KUBERNETES_URL,
// KUBERNETES_CA and KUBERNETES_TOKEN name. Prints a line for each step that succeeded, then the
// number of written objects. The first failure ends the program with exit code 1.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// Far longer than the whole program takes on a busy machine.
const limit = 20 * time.Minute

// A cluster is a client of the API server, and a record of the objects written through it.
type cluster struct {
	*kubernetes.Clientset
	objects int
	writes  atomic.Int64
	history *history
}

func main() {
	objects := flag.Int("objects", 5000, "how many objects to create")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	client, err := kubernetes.NewForConfig(&rest.Config{
		Host:            os.Getenv("KUBERNETES_URL"),
		BearerToken:     os.Getenv("KUBERNETES_TOKEN"),
		TLSClientConfig: rest.TLSClientConfig{CAFile: os.Getenv("KUBERNETES_CA")},
		ContentConfig:   rest.ContentConfig{ContentType: "application/vnd.kubernetes.protobuf"},
		// No rate limit in the client.
		QPS: -1,
	})
	if err != nil {
		fail("connect", err)
	}
	c := &cluster{Clientset: client, objects: *objects}
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"a watch from before the first object", c.startWatch},
		{"objects created", c.create},
		{"paginated lists with remaining counts", c.listPages},
		{"a streaming list", c.watchList},
		{"concurrent updates with conflicts", c.updateTogether},
		{"leases patched", c.patchLeases},
		{"events with a time to live", c.emitEvents},
		{"objects deleted individually and as a collection", c.delete},
		{"a watch with every event once and in order", c.checkWatch},
	} {
		begun := time.Now()
		if err := step.run(ctx); err != nil {
			fail(step.name, err)
		}
		fmt.Printf("ok Kubernetes: %s (%.1f s)\n", step.name, time.Since(begun).Seconds())
	}
	fmt.Println("writes", c.writes.Load())
}

func fail(name string, err error) {
	fmt.Printf("FAIL %s: %v\n", name, err)
	os.Exit(1)
}

// inParallel calls work for each number below count on 16 workers, and returns one of the errors.
func inParallel(count int, work func(number int) error) error {
	const workers = 16
	var next atomic.Int64
	failures := make(chan error, workers)
	for range workers {
		go func() {
			for {
				number := int(next.Add(1)) - 1
				if number >= count {
					failures <- nil
					return
				}
				if err := work(number); err != nil {
					failures <- err
					return
				}
			}
		}()
	}
	var failure error
	for range workers {
		if err := <-failures; err != nil {
			failure = err
		}
	}
	return failure
}
