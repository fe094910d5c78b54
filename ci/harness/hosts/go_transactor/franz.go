package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var franzCodecs = map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}

// Returns a client. Its timeouts are short, unless the mode asks for the defaults.
func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(withConnection(options)...)
	check(err)
	return client
}

func withConnection(options []kgo.Opt) []kgo.Opt {
	if !hasDefaultTimeouts {
		options = append(options, kgo.RequestTimeoutOverhead(requestTimeout), kgo.ProduceRequestTimeout(requestTimeout),
			kgo.MetadataMinAge(500*time.Millisecond))
	}
	logger := kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, func() string { return time.Now().Format("15:04:05.000 ") })
	options = append(options, kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.WithLogger(logger))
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
	return options
}

func read(client *kgo.Client, pause time.Duration) {
	for ; ; time.Sleep(pause) {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) { fmt.Println(r.Topic, r.Partition, r.Offset, string(r.Value)) })
	}
}

type franzDriver struct {
	client *kgo.Client
	// Set if the producer is a member of a group, because franz-go only sends the offsets of a member.
	session *kgo.GroupTransactSession
	// The first error of a record of the open transaction.
	refusal *atomic.Pointer[error]
}

func (d *franzDriver) init(ctx context.Context, settings producerSettings) (err error) {
	options := []kgo.Opt{kgo.TransactionalID(settings.id), kgo.TransactionTimeout(settings.timeout),
		kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if settings.codec != "" {
		options = append(options, kgo.ProducerBatchCompression(franzCodecs[settings.codec]))
	}

	if settings.group == "" {
		d.client = connect(options...)
	} else {
		options = append(options, kgo.ConsumerGroup(settings.group), kgo.ConsumeTopics(settings.input))
		d.session, err = kgo.NewGroupTransactSession(withConnection(options)...)
		check(err)
		d.client = d.session.Client()
	}
	_, _, err = d.client.ProducerID(ctx)
	return err
}

func (d *franzDriver) begin() error {
	d.refusal = new(atomic.Pointer[error])
	if d.session != nil {
		return d.session.Begin()
	}
	return d.client.BeginTransaction()
}

func (d *franzDriver) send(topic string, partition int32, key, value string) {
	refusal := d.refusal
	record := &kgo.Record{Topic: topic, Partition: partition, Key: []byte(key), Value: []byte(value)}
	d.client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
		if err != nil {
			refusal.CompareAndSwap(nil, &err)
		}
	})
}

// Consumes up to the offset. The session sends its position when the transaction ends.
func (d *franzDriver) sendOffset(ctx context.Context, _, _ string, offset int64) error {
	for {
		fetches := d.session.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return err
		}
		if records := fetches.Records(); len(records) > 0 && records[0].Offset+1 >= offset {
			return nil
		}
	}
}

func (d *franzDriver) flush(ctx context.Context) error {
	if err := d.client.Flush(ctx); err != nil {
		return err
	}
	if refusal := d.refusal.Load(); refusal != nil {
		return *refusal
	}
	return nil
}

func (d *franzDriver) commit(ctx context.Context) string {
	err := d.flush(ctx)
	if err == nil {
		err = d.end(ctx, kgo.TryCommit)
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

func (d *franzDriver) abort(ctx context.Context) error {
	if err := d.client.AbortBufferedRecords(ctx); err != nil {
		return err
	}
	return d.end(ctx, kgo.TryAbort)
}

func (d *franzDriver) end(ctx context.Context, commits kgo.TransactionEndTry) error {
	if d.session == nil {
		return d.client.EndTransaction(ctx, commits)
	}
	committed, err := d.session.End(ctx, commits)
	if err == nil && committed != bool(commits) {
		return errors.New("the session has aborted the transaction")
	}
	return err
}

func (d *franzDriver) close() {
	if d.client != nil {
		d.client.Close()
	}
	d.client, d.session = nil, nil
}

func (*franzDriver) values(ctx context.Context, topic string, isCommitted bool, last string) (found []string, _ error) {
	level := kgo.ReadUncommitted()
	if isCommitted {
		level = kgo.ReadCommitted()
	}
	client := connect(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level), kgo.FetchMaxWait(100*time.Millisecond))
	defer client.Close()

	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		for _, record := range fetches.Records() {
			found = append(found, fmt.Sprintf("%d=%s", record.Offset, record.Value))
			if string(record.Value) == last {
				return found, nil
			}
		}
	}
}
