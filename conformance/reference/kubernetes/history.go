package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
)

// A history records the revisions that writers received for each object, and the events of a watch.
type history struct {
	lock    sync.Mutex
	written map[string][]int64
	events  chan watch.Event
	revised int64
}

// Events that may wait to be checked. The API server closes a watch whose client doesn't read.
const backlog = 100_000

// wrote records the response to a write.
func (c *cluster) wrote(object *core.ConfigMap) {
	c.writes.Add(1)
	c.history.lock.Lock()
	defer c.history.lock.Unlock()
	c.history.written[object.Name] = append(c.history.written[object.Name], revision(object))
}

func revision(object *core.ConfigMap) int64 {
	number, err := strconv.ParseInt(object.ResourceVersion, 10, 64)
	if err != nil {
		fail("a resource version", err)
	}
	return number
}

func (c *cluster) startWatch(ctx context.Context) error {
	space := &core.Namespace{ObjectMeta: meta.ObjectMeta{Name: namespace}}
	if _, err := c.CoreV1().Namespaces().Create(ctx, space, meta.CreateOptions{}); err != nil {
		return err
	}
	empty, err := c.CoreV1().ConfigMaps(namespace).List(ctx, meta.ListOptions{})
	if err != nil {
		return err
	}
	begun, err := c.CoreV1().ConfigMaps(namespace).Watch(ctx, meta.ListOptions{ResourceVersion: empty.ResourceVersion})
	if err != nil {
		return err
	}
	events := make(chan watch.Event, backlog)
	go func() {
		defer close(events)
		for event := range begun.ResultChan() {
			events <- event
		}
	}()
	c.history = &history{written: make(map[string][]int64), events: events}
	return nil
}

// checkWatch reads events until every object is deleted, and compares them with the recorded
// writes.
func (c *cluster) checkWatch(context.Context) error {
	seen := make(map[string][]int64)
	deleted := 0
	for deleted < len(c.history.written) {
		event, open := <-c.history.events
		if !open {
			return fmt.Errorf("the watch ended after %d deletions", deleted)
		}
		object, known := event.Object.(*core.ConfigMap)
		if !known {
			return fmt.Errorf("%s %v", event.Type, event.Object)
		}
		if number := revision(object); number <= c.history.revised {
			return fmt.Errorf("%d comes after %d", number, c.history.revised)
		} else {
			c.history.revised = number
		}
		if event.Type == watch.Deleted {
			deleted++
			// Concurrent writers may have recorded their responses in another order.
			want := slices.Sorted(slices.Values(c.history.written[object.Name]))
			if !slices.Equal(seen[object.Name], want) {
				return fmt.Errorf("%s was written at %v and seen at %v", object.Name, want, seen[object.Name])
			}
			delete(seen, object.Name)
			continue
		}
		if first := len(seen[object.Name]) == 0; first != (event.Type == watch.Added) {
			return fmt.Errorf("%s is %s", object.Name, event.Type)
		}
		seen[object.Name] = append(seen[object.Name], revision(object))
	}
	if len(seen) > 0 {
		return fmt.Errorf("%d objects have events after their deletion", len(seen))
	}
	return nil
}
