// Tests the Go client 3.3.13 against the server that the environment variables of etcdctl name.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/coreos/etcd/clientv3"
	"github.com/coreos/etcd/clientv3/concurrency"
	"github.com/coreos/etcd/etcdserver/api/v3rpc/rpctypes"
	"github.com/coreos/etcd/pkg/transport"
)

// Far longer than the whole program takes on a busy machine.
const limit = time.Minute

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	client, err := connect()
	if err != nil {
		fail("connect", err)
	}
	defer client.Close()
	for _, scenario := range []struct {
		name string
		run  func(context.Context, *clientv3.Client) error
	}{
		{"keys, ranges, old values", keys},
		{"compare and swap", compareAndSwap},
		{"watches before and after a compaction", watch},
		{"a lease with keep-alive", lease},
		{"sessions, locks and elections", concurrent},
		{"status, members, defragment", maintenance},
	} {
		if err := scenario.run(ctx, client); err != nil {
			fail(scenario.name, err)
		}
		fmt.Println("ok Go client 3.3.13:", scenario.name)
	}
}

func fail(name string, err error) {
	fmt.Printf("FAIL %s: %v\n", name, err)
	os.Exit(1)
}

func connect() (*clientv3.Client, error) {
	config := clientv3.Config{
		Endpoints:         strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ","),
		DialTimeout:       10 * time.Second,
		DialKeepAliveTime: 10 * time.Second,
	}
	if authority := os.Getenv("ETCDCTL_CACERT"); authority != "" {
		files := transport.TLSInfo{
			TrustedCAFile: authority,
			CertFile:      os.Getenv("ETCDCTL_CERT"),
			KeyFile:       os.Getenv("ETCDCTL_KEY"),
		}
		settings, err := files.ClientConfig()
		if err != nil {
			return nil, err
		}
		config.TLS = settings
	}
	config.Username, config.Password, _ = strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	return clientv3.New(config)
}

func keys(ctx context.Context, client *clientv3.Client) error {
	if _, err := client.Delete(ctx, "go33/", clientv3.WithPrefix()); err != nil {
		return err
	}
	for _, name := range []string{"a", "b", "c"} {
		if _, err := client.Put(ctx, "go33/"+name, name); err != nil {
			return err
		}
	}
	last := clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend)
	got, err := client.Get(ctx, "go33/", clientv3.WithPrefix(), clientv3.WithLimit(2), last)
	if err != nil {
		return err
	}
	if got.Count != 3 || !got.More || len(got.Kvs) != 2 || string(got.Kvs[0].Value) != "c" {
		return fmt.Errorf("got %v", got)
	}
	deleted, err := client.Delete(ctx, "go33/a", clientv3.WithPrevKV())
	if err != nil {
		return err
	}
	if deleted.Deleted != 1 || string(deleted.PrevKvs[0].Value) != "a" {
		return fmt.Errorf("deleted %v", deleted)
	}
	return nil
}

func compareAndSwap(ctx context.Context, client *clientv3.Client) error {
	for _, expected := range []bool{true, false} {
		isNew := clientv3.Compare(clientv3.CreateRevision("go33/t"), "=", 0)
		turn := client.Txn(ctx).If(isNew).Then(clientv3.OpPut("go33/t", "1"))
		done, err := turn.Else(clientv3.OpGet("go33/t")).Commit()
		if err != nil {
			return err
		}
		if done.Succeeded != expected {
			return fmt.Errorf("expected %v: %v", expected, done)
		}
	}
	return nil
}

func watch(ctx context.Context, client *clientv3.Client) error {
	first, err := client.Put(ctx, "go33/w", "1")
	if err != nil {
		return err
	}
	events := client.Watch(ctx, "go33/w", clientv3.WithRev(first.Header.Revision), clientv3.WithPrevKV())
	if answer := <-events; answer.Err() != nil || string(answer.Events[0].Kv.Value) != "1" {
		return fmt.Errorf("the past: %v", answer)
	}
	gone, err := client.Delete(ctx, "go33/w")
	if err != nil {
		return err
	}
	if answer := <-events; len(answer.Events) != 1 || string(answer.Events[0].PrevKv.Value) != "1" {
		return fmt.Errorf("the deletion: %v", answer)
	}
	if _, err := client.Compact(ctx, gone.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	late := <-client.Watch(ctx, "go33/w", clientv3.WithRev(first.Header.Revision))
	if late.Err() != rpctypes.ErrCompacted || late.CompactRevision != gone.Header.Revision {
		return fmt.Errorf("from a compacted revision: %v", late)
	}
	return nil
}

func lease(ctx context.Context, client *clientv3.Client) error {
	// Servers raise a TTL to at least 1.5 election timeouts, which is 8 s with StorageOS's settings.
	const ttl = 10
	granted, err := client.Grant(ctx, ttl)
	if err != nil {
		return err
	}
	if _, err := client.Put(ctx, "go33/l", "1", clientv3.WithLease(granted.ID)); err != nil {
		return err
	}
	alive, err := client.KeepAlive(ctx, granted.ID)
	if err != nil {
		return err
	}
	if renewed := <-alive; renewed == nil || renewed.TTL != ttl {
		return fmt.Errorf("renewed: %v", renewed)
	}
	if _, err := client.Revoke(ctx, granted.ID); err != nil {
		return err
	}
	if _, err := client.Revoke(ctx, granted.ID); err != rpctypes.ErrLeaseNotFound {
		return fmt.Errorf("revoked twice: %v", err)
	}
	return nil
}

func concurrent(ctx context.Context, client *clientv3.Client) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	if err != nil {
		return err
	}
	defer session.Close()
	lock := concurrency.NewMutex(session, "go33/lock")
	if err := lock.Lock(ctx); err != nil {
		return err
	}
	if err := lock.Unlock(ctx); err != nil {
		return err
	}
	election := concurrency.NewElection(session, "go33/election")
	if err := election.Campaign(ctx, "me"); err != nil {
		return err
	}
	leader, err := election.Leader(ctx)
	if err != nil {
		return err
	}
	if string(leader.Kvs[0].Value) != "me" {
		return fmt.Errorf("leader: %v", leader)
	}
	return election.Resign(ctx)
}

func maintenance(ctx context.Context, client *clientv3.Client) error {
	endpoint := client.Endpoints()[0]
	if _, err := client.Status(ctx, endpoint); err != nil {
		return err
	}
	members, err := client.MemberList(ctx)
	if err != nil {
		return err
	}
	if len(members.Members) == 0 {
		return fmt.Errorf("members: %v", members)
	}
	_, err = client.Defragment(ctx, endpoint)
	return err
}
