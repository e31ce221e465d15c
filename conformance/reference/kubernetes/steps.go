package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	coordination "k8s.io/api/coordination/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
)

const (
	namespace = "conformance"
	page      = 500
	// Nodes that renew their lease, and the renewals of each.
	nodes    = 100
	renewals = 20
	// Objects that several writers change concurrently, and the changes of each.
	contended = 20
	changes   = 25
	reports   = 500
)

func object(number int) *core.ConfigMap {
	return &core.ConfigMap{
		ObjectMeta: meta.ObjectMeta{Name: fmt.Sprintf("object-%05d", number), Labels: map[string]string{"half": strconv.Itoa(number % 2)}},
		Data:       map[string]string{"count": "0", "text": strings.Repeat("x", 1000)},
	}
}

func (c *cluster) create(ctx context.Context) error {
	return inParallel(c.objects, func(number int) error {
		created, err := c.CoreV1().ConfigMaps(namespace).Create(ctx, object(number), meta.CreateOptions{})
		if err != nil {
			return err
		}
		c.wrote(created)
		return nil
	})
}

// listPages checks that every page shows the state of the first one, although objects change
// meanwhile.
func (c *cluster) listPages(ctx context.Context) error {
	seen := 0
	options := meta.ListOptions{Limit: page}
	for {
		list, err := c.CoreV1().ConfigMaps(namespace).List(ctx, options)
		if err != nil {
			return err
		}
		for _, item := range list.Items {
			if want := object(seen).Name; item.Name != want {
				return fmt.Errorf("%s instead of %s", item.Name, want)
			}
			seen++
		}
		left := int64(0)
		if list.RemainingItemCount != nil {
			left = *list.RemainingItemCount
		}
		if left != int64(c.objects-seen) {
			return fmt.Errorf("after %d objects, %d remain", seen, left)
		}
		if list.Continue == "" {
			break
		}
		options.Continue = list.Continue
		if _, err := c.change(ctx, object(c.objects-1).Name); err != nil {
			return err
		}
	}
	all, err := c.CoreV1().ConfigMaps(namespace).List(ctx, meta.ListOptions{})
	if err != nil {
		return err
	}
	if seen != c.objects || len(all.Items) != c.objects {
		return fmt.Errorf("%d in pages, %d at once", seen, len(all.Items))
	}
	return nil
}

// watchList requests the initial objects as a watch, which ends with a bookmark.
func (c *cluster) watchList(ctx context.Context) error {
	all := true
	list, err := c.CoreV1().ConfigMaps(namespace).Watch(ctx, meta.ListOptions{
		SendInitialEvents:    &all,
		ResourceVersionMatch: meta.ResourceVersionMatchNotOlderThan,
		AllowWatchBookmarks:  true,
	})
	if err != nil {
		return err
	}
	defer list.Stop()
	names := make(map[string]bool)
	for event := range list.ResultChan() {
		item, known := event.Object.(*core.ConfigMap)
		if !known {
			return fmt.Errorf("%s %v", event.Type, event.Object)
		}
		if event.Type == watch.Bookmark && item.Annotations[meta.InitialEventsAnnotationKey] == "true" {
			break
		}
		names[item.Name] = true
	}
	if len(names) != c.objects {
		return fmt.Errorf("%d of %d objects were received", len(names), c.objects)
	}
	return nil
}

// change increments an object's count. It reports a conflict if another writer changed the object.
func (c *cluster) change(ctx context.Context, name string) (conflict bool, err error) {
	found, err := c.CoreV1().ConfigMaps(namespace).Get(ctx, name, meta.GetOptions{})
	if err != nil {
		return false, err
	}
	count, err := strconv.Atoi(found.Data["count"])
	if err != nil {
		return false, err
	}
	found.Data["count"] = strconv.Itoa(count + 1)
	updated, err := c.CoreV1().ConfigMaps(namespace).Update(ctx, found, meta.UpdateOptions{})
	if errors.IsConflict(err) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	c.wrote(updated)
	return false, nil
}

// updateTogether checks that concurrent updates lose no change.
func (c *cluster) updateTogether(ctx context.Context) error {
	var conflicts atomic.Int64
	err := inParallel(contended*changes, func(number int) error {
		// Consecutive numbers, which run concurrently, change the same object.
		name := object(number / changes).Name
		for {
			conflict, err := c.change(ctx, name)
			if !conflict {
				return err
			}
			conflicts.Add(1)
		}
	})
	if err != nil {
		return err
	}
	for number := range contended {
		changed, err := c.CoreV1().ConfigMaps(namespace).Get(ctx, object(number).Name, meta.GetOptions{})
		if err != nil {
			return err
		}
		if changed.Data["count"] != strconv.Itoa(changes) {
			return fmt.Errorf("%s was changed %s times", changed.Name, changed.Data["count"])
		}
	}
	if conflicts.Load() == 0 {
		return fmt.Errorf("no update had a conflict")
	}
	fmt.Println("conflicts", conflicts.Load())
	return nil
}

// patchLeases renews the leases of nodes, as every kubelet does.
func (c *cluster) patchLeases(ctx context.Context) error {
	leases := c.CoordinationV1().Leases(namespace)
	return inParallel(nodes, func(number int) error {
		name := fmt.Sprintf("node-%d", number)
		lease := &coordination.Lease{ObjectMeta: meta.ObjectMeta{Name: name}}
		if _, err := leases.Create(ctx, lease, meta.CreateOptions{}); err != nil {
			return err
		}
		for renewal := range renewals {
			now := meta.NewMicroTime(time.Now()).UTC().Format(meta.RFC3339Micro)
			patch := fmt.Sprintf(`{"spec":{"renewTime":%q,"leaseTransitions":%d}}`, now, renewal)
			renewed, err := leases.Patch(ctx, name, types.MergePatchType, []byte(patch), meta.PatchOptions{})
			if err != nil {
				return err
			}
			if *renewed.Spec.LeaseTransitions != int32(renewal) {
				return fmt.Errorf("%s: %v", name, renewed.Spec)
			}
		}
		c.writes.Add(1 + renewals)
		return nil
	})
}

// emitEvents writes events, which the API server attaches to a lease in etcd.
func (c *cluster) emitEvents(ctx context.Context) error {
	err := inParallel(reports, func(number int) error {
		report := &core.Event{
			ObjectMeta:     meta.ObjectMeta{Name: fmt.Sprintf("report-%d", number)},
			InvolvedObject: core.ObjectReference{Kind: "ConfigMap", Namespace: namespace, Name: object(0).Name},
			Reason:         "Tested",
		}
		_, err := c.CoreV1().Events(namespace).Create(ctx, report, meta.CreateOptions{})
		c.writes.Add(1)
		return err
	})
	if err != nil {
		return err
	}
	found, err := c.CoreV1().Events(namespace).List(ctx, meta.ListOptions{})
	if err != nil {
		return err
	}
	if len(found.Items) != reports {
		return fmt.Errorf("%d of %d events exist", len(found.Items), reports)
	}
	return nil
}

func (c *cluster) delete(ctx context.Context) error {
	maps := c.CoreV1().ConfigMaps(namespace)
	err := inParallel(c.objects/2, func(number int) error {
		return maps.Delete(ctx, object(2*number).Name, meta.DeleteOptions{})
	})
	if err != nil {
		return err
	}
	if err := maps.DeleteCollection(ctx, meta.DeleteOptions{}, meta.ListOptions{LabelSelector: "half"}); err != nil {
		return err
	}
	left, err := maps.List(ctx, meta.ListOptions{})
	if err != nil {
		return err
	}
	if len(left.Items) > 0 {
		return fmt.Errorf("%d objects remain", len(left.Items))
	}
	c.writes.Add(int64(c.objects))
	return nil
}
