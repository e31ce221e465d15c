package main

import "slices"

// makers assigns a deletion revision to the operations that caused it, by number of the operation.
// A response may name the revision. An operation without a response may have caused any matching
// deletion that was first observed after the operation was sent, and each operation caused at most
// one. The choice doesn't affect the result, as long as every deletion has an operation: all
// candidates start before the first observation of the deletion, which becomes their end. So this
// is a bipartite matching, which Kuhn's algorithm solves with augmenting paths.
func makers(recorded history) map[int]int64 {
	search := matching{made: make(map[int]int64), candidates: make(map[int64][]int)}
	for _, gone := range recorded.Deletions {
		search.candidates[gone.Revision] = candidates(recorded, gone)
	}
	for _, gone := range recorded.Deletions {
		search.tried = make(map[int]bool)
		search.find(gone.Revision)
	}
	return search.made
}

type matching struct {
	made       map[int]int64
	candidates map[int64][]int
	tried      map[int]bool
}

// find assigns an operation to a deletion. If the operation has another deletion already, that one
// may have to be reassigned.
func (search *matching) find(revision int64) bool {
	for _, number := range search.candidates[revision] {
		if search.tried[number] {
			continue
		}
		search.tried[number] = true
		other, taken := search.made[number]
		if !taken || search.find(other) {
			search.made[number] = revision
			return true
		}
	}
	return false
}

// candidates returns the operations that may have caused a deletion. Operations whose responses
// name the deletion come first, because they can't have caused another one.
func candidates(recorded history, gone deletion) []int {
	seen := firstSeen(recorded, gone.Revision, -1)
	var named, silent []int
	for number, one := range recorded.Operations {
		switch {
		case !deletes(one, gone) || one.Call > seen:
		case !one.Told.Known:
			silent = append(silent, number)
		case one.Told.Revision == gone.Revision:
			named = append(named, number)
		}
	}
	return append(named, silent...)
}

// deletes reports whether an operation may have caused a deletion, according to its request and its
// response.
func deletes(one operation, gone deletion) bool {
	if one.Ask.Kind == "revoke" {
		return gone.Lease != 0 && one.Ask.Lease == gone.Lease
	}
	took := !one.Told.Known || one.Told.Deleted > 0
	return one.Ask.Kind == "write" && len(one.Ask.Puts) == 0 && took && slices.Equal(one.Ask.Deletes, gone.Keys)
}
