package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"github.com/IBM/sarama"
)

type saramaLibrary struct{}

func saramaConfig() *sarama.Config {
	sarama.Logger = saramaLog
	config := sarama.NewConfig()
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	return config
}

var saramaLog = log.New(os.Stderr, "", log.Lmicroseconds)

func (saramaLibrary) module() string { return "github.com/IBM/sarama" }

func (saramaLibrary) codeOf(err error) any {
	var known sarama.KError
	if errors.As(err, &known) {
		return int(known)
	}
	return nil
}

func (saramaLibrary) values(ctx context.Context, c command) ([][]any, error) {
	config := saramaConfig()
	config.Consumer.Return.Errors = true
	if c.Isolation == "read_committed" {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer, err := sarama.NewConsumer([]string{bootstrap}, config)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(c.Topic, 0, sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	defer partition.Close()
	for found := [][]any{}; ; {
		select {
		case message := <-partition.Messages():
			found = append(found, []any{message.Offset, string(message.Value)})
			if string(message.Value) == c.Last {
				return found, nil
			}
		case err := <-partition.Errors():
			return nil, err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

type saramaProducer struct{ sarama.SyncProducer }

func (saramaLibrary) open(_ context.Context, c command) (producer, error) {
	config := saramaConfig()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent, config.Producer.Return.Successes = true, true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Transaction.ID = c.Id
	config.Producer.Transaction.Timeout = time.Duration(c.TimeoutMs) * time.Millisecond
	if err := config.Producer.Compression.UnmarshalText([]byte(c.Codec)); err != nil {
		return nil, err
	}
	opened, err := sarama.NewSyncProducer([]string{bootstrap}, config)
	return saramaProducer{opened}, err
}

func (p saramaProducer) begin() error { return p.BeginTxn() }

func (p saramaProducer) send(_ context.Context, topic string, values []string) error {
	messages := []*sarama.ProducerMessage{}
	for _, value := range values {
		messages = append(messages, &sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(value)})
	}
	return p.SendMessages(messages)
}

func (p saramaProducer) sendOffset(_ context.Context, c command) error {
	return p.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{c.Input: {{Offset: c.Offset, LeaderEpoch: -1}}}, c.Group)
}

func (p saramaProducer) end(_ context.Context, commits bool) error {
	if commits {
		return p.CommitTxn()
	}
	return p.AbortTxn()
}

func (p saramaProducer) close() { p.Close() }
