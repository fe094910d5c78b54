// The transactions of franz-go and sarama. Arguments: name of the library, bootstrap address.
// Reads one JSON object per line from stdin and prints one response per line, as serve.py does.
// clients/transactions.py describes the commands.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"
)

type command struct {
	Do, Name, Id, Codec, Topic, Group, Input, Isolation, Last string
	Values                                                    []string
	Offset                                                    int64
	TimeoutMs                                                 int64 `json:"timeout_ms"`
}

type library interface {
	module() string
	open(ctx context.Context, c command) (producer, error)
	// Returns the offset and the value of each record of partition 0, up to the value c.Last.
	values(ctx context.Context, c command) ([][]any, error)
	// Returns Kafka's error code in an error, or nil.
	codeOf(err error) any
}

type producer interface {
	begin() error
	send(ctx context.Context, topic string, values []string) error
	sendOffset(ctx context.Context, c command) error
	end(ctx context.Context, commits bool) error
	close()
}

type object = map[string]any

var (
	bootstrap      string
	producers      = map[string]producer{}
	errUnsupported = errors.New("no such thing")
)

func main() {
	chosen := map[string]library{"franz-go": franz{}, "sarama": saramaLibrary{}}[os.Args[1]]
	bootstrap = os.Args[2]
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		c := command{Codec: "none", TimeoutMs: 60_000}
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			panic(err)
		}
		result, err := handle(chosen, c)
		response := object{"ok": result}
		if errors.Is(err, errUnsupported) {
			response = object{"unsupported": c.Do}
		} else if err != nil {
			fmt.Fprintln(os.Stderr, err)
			response = object{"error": object{"code": chosen.codeOf(err), "text": err.Error()}}
		}
		encoded, _ := json.Marshal(response)
		fmt.Println(string(encoded))
	}
}

func handle(chosen library, c command) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	switch c.Do {
	case "hello":
		return object{"version": version(chosen.module()), "codecs": []string{"gzip", "snappy", "lz4", "zstd"}}, nil
	case "values":
		return chosen.values(ctx, c)
	case "transaction_init":
		opened, err := chosen.open(ctx, c)
		if err == nil {
			producers[c.Name] = opened
		}
		return nil, err
	}
	named := producers[c.Name]
	if named == nil {
		return nil, fmt.Errorf("there is no producer %q", c.Name)
	}
	switch c.Do {
	case "transaction_begin":
		return nil, named.begin()
	case "transaction_send":
		return nil, named.send(ctx, c.Topic, c.Values)
	case "transaction_offset":
		return nil, named.sendOffset(ctx, c)
	case "transaction_commit", "transaction_abort":
		return nil, named.end(ctx, c.Do == "transaction_commit")
	case "transaction_close":
		named.close()
		delete(producers, c.Name)
		return nil, nil
	}
	return nil, errUnsupported
}

func version(path string) string {
	info, _ := debug.ReadBuildInfo()
	for _, module := range info.Deps {
		if module.Path == path {
			return strings.TrimPrefix(module.Version, "v")
		}
	}
	return "unknown"
}
