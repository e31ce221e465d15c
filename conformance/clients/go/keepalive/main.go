// Keeps leases alive with the official Go client until standard input is closed. Each lease has its
// own client. The program prints "ready" once all leases are granted. At the end it prints a line
// for each lease that its client has given up.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Time to live of each lease, in seconds.
const ttl = 10

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: keepalive HOST:PORT,... LEASES")
		os.Exit(2)
	}
	leases, err := strconv.Atoi(os.Args[2])
	if err != nil {
		fail(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	lost := make(chan string, leases)
	for range leases {
		alive, err := keep(ctx, strings.Split(os.Args[1], ","))
		if err != nil {
			fail(err)
		}
		clients.Go(func() {
			last := time.Now()
			for range alive {
				last = time.Now()
			}
			if ctx.Err() == nil {
				lost <- fmt.Sprintf("given up %.1f s after the last renewal", time.Since(last).Seconds())
			}
		})
	}
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
	cancel()
	clients.Wait()
	close(lost)
	for line := range lost {
		fmt.Println(line)
	}
}

func keep(ctx context.Context, endpoints []string) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints,
		Context:   ctx,
		Logger:    zap.NewNop(),
	})
	if err != nil {
		return nil, err
	}
	lease, err := client.Grant(ctx, ttl)
	if err != nil {
		return nil, err
	}
	return client.KeepAlive(ctx, lease.ID)
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}
