package main

import (
	"math"

	"github.com/anishathalye/porcupine"
)

// history contains the requests and responses of clients, and the values that the store has held.
type history struct {
	Operations []operation      `json:"operations"`
	Persisted  map[string]int64 `json:"persisted"` // from each value, which is unique, to its revision
	Deletions  []deletion       `json:"deletions"` // revisions without a put, in ascending order
}

type deletion struct {
	Revision int64    `json:"revision"`
	Keys     []string `json:"keys"`
	Lease    int64    `json:"lease"` // the lease that held exactly these keys, or 0
}

type operation struct {
	Client int    `json:"client"`
	Call   int64  `json:"call"`   // nanoseconds
	Return int64  `json:"return"` // 0 without a response
	Ask    ask    `json:"ask"`
	Told   answer `json:"told"`
}

// ask is a request: a read, a write or a call about a lease. A write applies its puts and deletes if
// the guard matches; otherwise it reads the guard's key.
type ask struct {
	Kind    string   `json:"kind"` // read, write, grant, revoke, renew, timetolive
	Key     string   `json:"key"`  // of a read; with Prefix, all keys with this prefix
	Prefix  bool     `json:"prefix"`
	Guard   *guard   `json:"guard"`
	Puts    []put    `json:"puts"`
	Deletes []string `json:"deletes"`
	Lease   int64    `json:"lease"`
}

type guard struct {
	Key      string `json:"key"`
	Modified int64  `json:"modified"`
}

type put struct {
	Key   string `json:"key"`
	Value string `json:"value"`
	Lease int64  `json:"lease"`
}

type answer struct {
	Known     bool  `json:"known"` // false without a response: the request may have been applied or not
	Revision  int64 `json:"revision"`
	Succeeded bool  `json:"succeeded"` // the guard matched, or the lease existed
	Deleted   int64 `json:"deleted"`
	Rows      []row `json:"rows"`
}

type row struct {
	Key      string `json:"key"`
	Value    string `json:"value"`
	Modified int64  `json:"modified"`
}

const never = math.MaxInt64

// settled completes operations without a response from the history of the store. If a value was
// stored, its write was applied at that revision. A deletion that no response explains is assigned
// to a matching request. Operations that left no trace had no effect and are omitted. Every
// remaining operation has one revision, which keeps the search small.
func settled(recorded history) []porcupine.Operation {
	made := makers(recorded)
	var operations []porcupine.Operation
	for number, one := range recorded.Operations {
		if !one.Ask.concernsKeys() {
			continue
		}
		if !one.Told.Known {
			revision, happened := made[number]
			if len(one.Ask.Puts) > 0 {
				revision, happened = recorded.Persisted[one.Ask.Puts[0].Value]
			}
			if !happened {
				continue
			}
			one.Told = answer{Known: true, Revision: revision, Succeeded: true, Deleted: unknown}
			one.Return = firstSeen(recorded, revision, one.Call)
		}
		operations = append(operations, one.forPorcupine())
	}
	return operations
}

func (one operation) forPorcupine() porcupine.Operation {
	return porcupine.Operation{ClientId: one.Client, Call: one.Call, Return: one.Return, Input: one.Ask, Output: one.Told}
}

// firstSeen returns the time of the first response with this revision or a later one. The revision
// must have been created by then.
func firstSeen(recorded history, revision, call int64) int64 {
	first := int64(never)
	for _, one := range recorded.Operations {
		if one.Told.Known && one.Told.Revision >= revision && one.Return > call && one.Return < first {
			first = one.Return
		}
	}
	return first
}
