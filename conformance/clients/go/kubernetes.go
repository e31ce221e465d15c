package main

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

// Tests the client package of the API server: conditional writes and paginated lists.
func kubernetesClient(ctx context.Context, client *clientv3.Client) error {
	store := kubernetes.Client{Client: client}
	revisions := make(map[string]int64)
	for number := range 7 {
		key := fmt.Sprintf("registry/pods/%d", number)
		put, err := store.OptimisticPut(ctx, key, []byte(key), 0, kubernetes.PutOptions{})
		if err != nil {
			return err
		}
		if err := expect(put.Succeeded, "%s exists already", key); err != nil {
			return err
		}
		revisions[key] = put.Revision
	}
	if err := kubernetesPages(ctx, store); err != nil {
		return err
	}
	const key = "registry/pods/3"
	put, err := store.OptimisticPut(ctx, key, []byte("x"), 1, kubernetes.PutOptions{GetOnFailure: true})
	if err != nil {
		return err
	}
	if err := expect(!put.Succeeded && put.KV.ModRevision == revisions[key], "a conflict: %v", put); err != nil {
		return err
	}
	deleted, err := store.OptimisticDelete(ctx, key, put.KV.ModRevision, kubernetes.DeleteOptions{})
	if err != nil {
		return err
	}
	gone, err := store.Get(ctx, key, kubernetes.GetOptions{})
	if err != nil {
		return err
	}
	return expect(deleted.Succeeded && gone.KV == nil, "deleted %v, then got %v", deleted, gone)
}

// Every page shows the state at the revision of the first page. Its count includes all remaining
// keys.
func kubernetesPages(ctx context.Context, store kubernetes.Client) error {
	const prefix = "registry/pods/"
	options := kubernetes.ListOptions{Limit: 3}
	for _, want := range []struct{ keys, left int }{{3, 7}, {3, 4}, {1, 1}} {
		page, err := store.List(ctx, prefix, options)
		if err != nil {
			return err
		}
		if err := expect(len(page.Kvs) == want.keys && page.Count == int64(want.left), "a page: %v", page); err != nil {
			return err
		}
		options.Continue = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		if options.Revision == 0 {
			options.Revision = page.Revision
		}
		if _, err := store.Put(ctx, prefix+"9", "later"); err != nil {
			return err
		}
	}
	count, err := store.Count(ctx, prefix, kubernetes.CountOptions{})
	if err != nil {
		return err
	}
	return expect(count == 8, "counted %d", count)
}
