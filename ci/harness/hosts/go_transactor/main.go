// The transactors of franz-go, which uses protocol 2, and of sarama, which uses protocol 1. The first argument names
// the library, and transactors.py defines the rest.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	requestTimeout = 3 * time.Second
	commandTimeout = time.Minute
	lag            = 3 * time.Second
)

var (
	bootstrap          string
	hasDefaultTimeouts bool
)

// The commands of `drive` and `check`, for one library.
type driver interface {
	init(ctx context.Context, settings producerSettings) error
	begin() error
	send(topic string, partition int32, key, value string)
	flush(ctx context.Context) error
	sendOffset(ctx context.Context, group, topic string, offset int64) error
	// Returns the response, because only the library knows which errors leave the outcome unknown.
	commit(ctx context.Context) string
	abort(ctx context.Context) error
	close()
	// Returns `OFFSET=VALUE` for each record of partition 0, up to the value `last`.
	values(ctx context.Context, topic string, isCommitted bool, last string) ([]string, error)
}

// The arguments of `init`.
type producerSettings struct {
	id, codec, group, input string
	timeout                 time.Duration
}

func main() {
	library, mode := os.Args[1], os.Args[3]
	bootstrap, hasDefaultTimeouts = os.Args[2], mode == "lag" || mode == "check"
	switch mode {
	case "read":
		read(connect(kgo.ConsumeTopics(os.Args[4:]...), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.FetchMaxWait(500*time.Millisecond)), 0)
	case "lag":
		read(connect(kgo.ConsumeTopics(os.Args[4:]...)), lag)
	}

	d := map[string]driver{"franz-go": &franzDriver{}, "sarama": &saramaDriver{}}[library]
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
		fmt.Println(run(ctx, d, words))
		cancel()
	}
}

// Runs a command. Returns its response.
func run(ctx context.Context, d driver, words []string) string {
	switch words[0] {
	case "init":
		d.close()
		return response("error", d.init(ctx, parseSettings(words)))
	case "begin":
		return response("error", d.begin())
	case "send":
		d.send(words[1], number(words[2]), words[3], words[4])
		return "ok"
	case "flush":
		return response("error", d.flush(ctx))
	case "offset":
		return response("error", d.sendOffset(ctx, words[1], words[2], int64(number(words[3]))))
	case "commit":
		return d.commit(ctx)
	case "abort":
		return response("error", d.abort(ctx))
	case "close":
		d.close()
		return "ok"
	case "values":
		found, err := d.values(ctx, words[1], words[2] == "read_committed", words[3])
		if err != nil {
			return response("error", err)
		}
		return "ok " + strings.Join(found, " ")
	}
	return "error unknown command"
}

func parseSettings(words []string) producerSettings {
	settings := producerSettings{id: words[1], timeout: time.Duration(number(words[2])) * time.Millisecond}
	if len(words) > 3 {
		settings.codec = words[3]
	}
	if len(words) > 4 {
		settings.group, settings.input = words[4], words[5]
	}
	return settings
}

// Returns the response for an error or for nil. `word` begins the response to an error other than fencing.
func response(word string, err error) string {
	if err == nil {
		return "ok"
	}
	if errors.Is(err, kerr.ProducerFenced) || errors.Is(err, sarama.ErrProducerFenced) {
		return "fenced"
	}

	var franzError *kerr.Error
	var saramaError sarama.KError
	if errors.As(err, &franzError) {
		word += fmt.Sprintf(" code=%d", franzError.Code)
	} else if errors.As(err, &saramaError) {
		word += fmt.Sprintf(" code=%d", saramaError)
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
