package main

import (
	"context"
	"time"

	"github.com/segmentio/kafka-go"
)

// Returns the offset and the value of each record of partition 0, up to the value c.Last.
func values(ctx context.Context, c command) (any, error) {
	config := kafka.ReaderConfig{Brokers: []string{bootstrap}, Topic: c.Topic, MaxWait: 100 * time.Millisecond}
	if c.Isolation == "read_committed" {
		config.IsolationLevel = kafka.ReadCommitted
	}
	reader := kafka.NewReader(config)
	defer reader.Close()
	for found := [][]any{}; ; {
		message, err := reader.ReadMessage(ctx)
		if err != nil {
			return nil, err
		}
		found = append(found, []any{message.Offset, string(message.Value)})
		if string(message.Value) == c.Last {
			return found, nil
		}
	}
}
