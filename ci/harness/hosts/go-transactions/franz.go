package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

type franz struct{}

var franzCodecs = map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}

func franzOptions(more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.SeedBrokers(bootstrap), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)))
}

func (franz) module() string { return "github.com/twmb/franz-go" }

func (franz) codeOf(err error) any {
	var known *kerr.Error
	if errors.As(err, &known) {
		return known.Code
	}
	return nil
}

func (franz) values(ctx context.Context, c command) ([][]any, error) {
	level := kgo.ReadUncommitted()
	if c.Isolation == "read_committed" {
		level = kgo.ReadCommitted()
	}
	client, err := kgo.NewClient(franzOptions(kgo.ConsumeTopics(c.Topic), kgo.FetchIsolationLevel(level))...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	for found := [][]any{}; ; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		for _, record := range fetches.Records() {
			found = append(found, []any{record.Offset, string(record.Value)})
			if string(record.Value) == c.Last {
				return found, nil
			}
		}
	}
}

// A producer of franz-go. Only a session, which is a member of a group, sends offsets.
type franzProducer struct {
	client  *kgo.Client
	session *kgo.GroupTransactSession
}

func (franz) open(ctx context.Context, c command) (producer, error) {
	options := franzOptions(kgo.TransactionalID(c.Id), kgo.ProducerBatchCompression(franzCodecs[c.Codec]),
		kgo.TransactionTimeout(time.Duration(c.TimeoutMs)*time.Millisecond))
	var p franzProducer
	var err error
	if c.Group == "" {
		p.client, err = kgo.NewClient(options...)
	} else {
		p.session, err = kgo.NewGroupTransactSession(append(options, kgo.ConsumerGroup(c.Group), kgo.ConsumeTopics(c.Input))...)
	}
	if err != nil {
		return nil, err
	}
	if p.session != nil {
		p.client = p.session.Client()
	}
	if _, _, err = p.client.ProducerID(ctx); err != nil {
		p.close()
	}
	return p, err
}

func (p franzProducer) begin() error {
	if p.session != nil {
		return p.session.Begin()
	}
	return p.client.BeginTransaction()
}

func (p franzProducer) send(ctx context.Context, topic string, values []string) error {
	records := []*kgo.Record{}
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: topic, Value: []byte(value)})
	}
	return p.client.ProduceSync(ctx, records...).FirstErr()
}

// Consumes up to the offset. The session sends its position when the transaction ends.
func (p franzProducer) sendOffset(ctx context.Context, c command) error {
	for {
		fetches := p.session.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return err
		}
		if records := fetches.Records(); len(records) > 0 && records[0].Offset+1 >= c.Offset {
			return nil
		}
	}
}

func (p franzProducer) end(ctx context.Context, commits bool) error {
	if p.session == nil {
		return p.client.EndTransaction(ctx, kgo.TransactionEndTry(commits))
	}
	committed, err := p.session.End(ctx, kgo.TransactionEndTry(commits))
	if err == nil && committed != commits {
		return errors.New("the session has aborted the transaction")
	}
	return err
}

func (p franzProducer) close() { p.client.Close() }
