// The transactor of franz-go, which uses protocol 2. transactors.py defines the modes `drive`, `read` and `lag`.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	requestTimeout = 3 * time.Second
	commandTimeout = time.Minute
	lag            = 3 * time.Second
)

func main() {
	switch os.Args[2] {
	case "read":
		read(connectHasty(kgo.ConsumeTopics(os.Args[3:]...), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.FetchMaxWait(500*time.Millisecond)), 0)
	case "lag":
		read(connect(kgo.ConsumeTopics(os.Args[3:]...)), lag)
	}
	var d driver
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
		fmt.Println(d.run(ctx, words))
		cancel()
	}
}

// Returns a client with short timeouts.
func connectHasty(options ...kgo.Opt) *kgo.Client {
	return connect(append(options, kgo.RequestTimeoutOverhead(requestTimeout), kgo.MetadataMinAge(500*time.Millisecond))...)
}

func connect(options ...kgo.Opt) *kgo.Client {
	logger := kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, func() string { return time.Now().Format("15:04:05.000 ") })
	options = append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.WithLogger(logger))
	if text := os.Getenv("CI_LOGIN"); text != "" {
		var login struct{ CA, User, Password string }
		check(json.Unmarshal([]byte(text), &login))
		ca, err := os.ReadFile(login.CA)
		check(err)
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(ca)
		mechanism := scram.Auth{User: login.User, Pass: login.Password}.AsSha256Mechanism()
		options = append(options, kgo.DialTLSConfig(config), kgo.SASL(mechanism))
	}
	client, err := kgo.NewClient(options...)
	check(err)
	return client
}

func read(client *kgo.Client, pause time.Duration) {
	for ; ; time.Sleep(pause) {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) { fmt.Println(r.Topic, r.Partition, r.Offset, string(r.Value)) })
	}
}

type driver struct {
	client *kgo.Client
	// The first error of a record of the open transaction.
	refusal *atomic.Pointer[error]
}

// Runs a command. Returns its response.
func (d *driver) run(ctx context.Context, words []string) string {
	switch words[0] {
	case "init":
		return response("error", d.init(ctx, words[1], time.Duration(number(words[2]))*time.Millisecond))
	case "begin":
		d.refusal = new(atomic.Pointer[error])
		return response("error", d.client.BeginTransaction())
	case "send":
		refusal := d.refusal
		record := &kgo.Record{Topic: words[1], Partition: number(words[2]), Key: []byte(words[3]), Value: []byte(words[4])}
		d.client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
			if err != nil {
				refusal.CompareAndSwap(nil, &err)
			}
		})
		return "ok"
	case "flush":
		return response("error", d.flush(ctx))
	case "commit":
		return d.commit(ctx)
	case "abort":
		return response("error", d.abort(ctx))
	}
	return "error unknown command"
}

func (d *driver) init(ctx context.Context, id string, timeout time.Duration) error {
	if d.client != nil {
		d.client.Close()
	}
	d.client = connectHasty(kgo.TransactionalID(id), kgo.TransactionTimeout(timeout), kgo.ProduceRequestTimeout(requestTimeout),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	_, _, err := d.client.ProducerID(ctx)
	return err
}

func (d *driver) flush(ctx context.Context) error {
	if err := d.client.Flush(ctx); err != nil {
		return err
	}
	if refusal := d.refusal.Load(); refusal != nil {
		return *refusal
	}
	return nil
}

func (d *driver) commit(ctx context.Context) string {
	err := d.flush(ctx)
	if err == nil {
		err = d.client.EndTransaction(ctx, kgo.TryCommit)
		var code *kerr.Error
		if !errors.As(err, &code) || code.Retriable {
			return response("unknown", err)
		}
		if code != kerr.OperationNotAttempted && code != kerr.TransactionAbortable {
			return response("error", err)
		}
	}
	if failure := d.abort(ctx); failure != nil {
		return response("error", failure)
	}
	return fmt.Sprint("aborted ", err)
}

func (d *driver) abort(ctx context.Context) error {
	if err := d.client.AbortBufferedRecords(ctx); err != nil {
		return err
	}
	return d.client.EndTransaction(ctx, kgo.TryAbort)
}

// Returns the response for an error or for nil. `word` begins the response to an error other than fencing.
func response(word string, err error) string {
	if err == nil {
		return "ok"
	}
	if errors.Is(err, kerr.ProducerFenced) {
		return "fenced"
	}
	return word + " " + strings.ReplaceAll(err.Error(), "\n", " ")
}

func number(word string) int32 {
	value, err := strconv.Atoi(word)
	check(err)
	return int32(value)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
