package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/IBM/sarama"
)

type saramaDriver struct {
	producer sarama.SyncProducer
	// The records for the next flush, because this producer can only send synchronously.
	queued []*sarama.ProducerMessage
}

func saramaConfig() *sarama.Config {
	sarama.Logger = saramaLog
	config := sarama.NewConfig()
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	return config
}

var saramaLog = log.New(os.Stderr, "", log.Lmicroseconds)

func (*saramaDriver) values(ctx context.Context, topic string, isCommitted bool, last string) (found []string, _ error) {
	config := saramaConfig()
	config.Consumer.Return.Errors = true
	if isCommitted {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer, err := sarama.NewConsumer([]string{bootstrap}, config)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	defer partition.Close()
	for {
		select {
		case message := <-partition.Messages():
			found = append(found, fmt.Sprintf("%d=%s", message.Offset, message.Value))
			if string(message.Value) == last {
				return found, nil
			}
		case err := <-partition.Errors():
			return nil, err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (d *saramaDriver) init(_ context.Context, settings producerSettings) (err error) {
	config := saramaConfig()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent, config.Producer.Return.Successes = true, true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Transaction.ID = settings.id
	config.Producer.Transaction.Timeout = settings.timeout
	if err := config.Producer.Compression.UnmarshalText([]byte(settings.codec)); err != nil {
		return err
	}
	d.producer, err = sarama.NewSyncProducer([]string{bootstrap}, config)
	return err
}

func (d *saramaDriver) begin() error { return d.producer.BeginTxn() }

func (d *saramaDriver) send(topic string, partition int32, key, value string) {
	d.queued = append(d.queued, &sarama.ProducerMessage{Topic: topic, Partition: partition,
		Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value)})
}

func (d *saramaDriver) flush(context.Context) error {
	messages := d.queued
	d.queued = nil
	return d.producer.SendMessages(messages)
}

func (d *saramaDriver) sendOffset(_ context.Context, group, topic string, offset int64) error {
	return d.producer.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{topic: {{Offset: offset, LeaderEpoch: -1}}}, group)
}

func (d *saramaDriver) commit(ctx context.Context) string {
	if err := d.flush(ctx); err != nil {
		return response("error", err)
	}
	return response("error", d.producer.CommitTxn())
}

func (d *saramaDriver) abort(context.Context) error {
	d.queued = nil
	return d.producer.AbortTxn()
}

func (d *saramaDriver) close() {
	if d.producer != nil {
		d.producer.Close()
	}
	*d = saramaDriver{}
}
