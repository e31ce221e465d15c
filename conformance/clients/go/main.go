// Tests the official Go client against the server that the environment variables of etcdctl name.
// The scenarios cover the features that programs rely on. Prints a line for each scenario, and
// exits with 1 if one failed.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A scenario uses only keys that start with its own name.
type scenario struct {
	name string
	run  func(ctx context.Context, client *clientv3.Client) error
}

// Far longer than any scenario takes on a busy machine.
const limit = 60 * time.Second

func main() {
	failed := false
	for _, s := range scenarios() {
		if err := runOne(s); err != nil {
			fmt.Printf("FAIL %s: %v\n", s.name, err)
			failed = true
		} else {
			fmt.Printf("ok official Go client: %s\n", s.name)
		}
	}
	if failed {
		os.Exit(1)
	}
}

func scenarios() []scenario {
	return []scenario{
		{"put, get, delete", putGetDelete},
		{"get with every option", getOptions},
		{"compare and swap", compareAndSwap},
		{"errors are the client's typed errors", typedErrors},
		{"compaction", compaction},
		{"large answers", largeAnswers},
		{"watch from now and from a past revision", watchPastAndNow},
		{"watch survives a compaction error", watchCompacted},
		{"many watches on one stream", manyWatches},
		{"watch progress", watchProgress},
		{"lease keep-alive and revoke", leaseKeepAlive},
		{"lease expiry", leaseExpiry},
		{"mutex", mutex},
		{"election", election},
		{"software transactional memory", stm},
		{"the client that Kubernetes uses", kubernetesClient},
		{"status, members, alarms", maintenance},
	}
}

func runOne(s scenario) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	settings, err := config(ctx)
	if err != nil {
		return err
	}
	client, err := clientv3.New(settings)
	if err != nil {
		return err
	}
	defer client.Close()
	return s.run(ctx, client)
}

func config(ctx context.Context) (clientv3.Config, error) {
	settings := clientv3.Config{
		Endpoints:   strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ","),
		DialTimeout: 10 * time.Second,
		Context:     ctx,
	}
	settings.Username, settings.Password, _ = strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	authority := os.Getenv("ETCDCTL_CACERT")
	if authority == "" {
		return settings, nil
	}
	files := transport.TLSInfo{
		TrustedCAFile: authority,
		CertFile:      os.Getenv("ETCDCTL_CERT"),
		KeyFile:       os.Getenv("ETCDCTL_KEY"),
	}
	var err error
	settings.TLS, err = files.ClientConfig()
	return settings, err
}

// expect returns an error if the condition is false.
func expect(condition bool, format string, arguments ...any) error {
	if condition {
		return nil
	}
	return fmt.Errorf(format, arguments...)
}
