// The consumers of kafka-go and franz-go, and the proxy. The first argument selects one of the three, and programs.py
// describes the rest.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const startGap = 800 * time.Millisecond

var (
	countsLock sync.Mutex
	counts     = map[string]int{}
)

func main() {
	if os.Args[1] == "proxy" {
		go proxy(os.Args[2], number(os.Args[3]), time.Duration(number(os.Args[4]))*time.Millisecond, number(os.Args[5]))
	} else {
		go startConsumers(os.Args[1], os.Args[2], os.Args[3], number(os.Args[4]), os.Args[5:])
	}

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		countsLock.Lock()
		for name, value := range counts {
			fmt.Println(name, value)
		}
		countsLock.Unlock()
		fmt.Println("end")
	}
}

func startConsumers(library, bootstrap, topic string, rate int, assignments []string) {
	consume := map[string]func(string, string, []string, func(int)){"kafka-go": kafkaGo, "franz-go": franzGo}[library]
	for _, assignment := range assignments {
		pace := pacer{rate: rate}
		go consume(bootstrap, topic, strings.Split(assignment, ","), func(partition int) {
			count(strconv.Itoa(partition), 1)
			pace.wait(1)
		})
		time.Sleep(startGap)
	}
}

// Reads each partition over its own connection and merges the records, as kafka-go does for a member of a group.
func kafkaGo(bootstrap, topic string, partitions []string, handle func(int)) {
	merged := make(chan int)
	for _, partition := range partitions {
		config := kafka.ReaderConfig{Brokers: []string{bootstrap}, Topic: topic, Partition: number(partition)}
		reader := kafka.NewReader(config)
		go countReconnects(reader)
		go func() {
			for {
				record, err := reader.FetchMessage(context.Background())
				check(err)
				merged <- record.Partition
			}
		}()
	}
	for partition := range merged {
		handle(partition)
	}
}

// Counts every dial after the first, because a reader dials again only when it has lost its connection.
func countReconnects(reader *kafka.Reader) {
	dials := 0
	for range time.Tick(500 * time.Millisecond) {
		before := max(dials, 1)
		dials += int(reader.Stats().Dials)
		count("closed", max(dials, 1)-before)
	}
}

func franzGo(bootstrap, topic string, partitions []string, handle func(int)) {
	offsets := map[int32]kgo.Offset{}
	for _, partition := range partitions {
		offsets[int32(number(partition))] = kgo.NewOffset().AtStart()
	}
	assignment := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: offsets})
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), assignment)
	check(err)
	for {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { handle(int(record.Partition)) })
	}
}

// A limit on units per second, or no limit if the rate is 0. It makes up for late timers, but not for a longer stall.
type pacer struct {
	rate int
	due  time.Time
}

func (p *pacer) wait(units int) {
	if p.rate == 0 {
		return
	}
	if time.Since(p.due) > 100*time.Millisecond {
		p.due = time.Now()
	}
	p.due = p.due.Add(time.Duration(units) * time.Second / time.Duration(p.rate))
	// Short sleeps would cost CPU time that the measured clients need.
	if ahead := time.Until(p.due); ahead > 50*time.Millisecond {
		time.Sleep(ahead)
	}
}

func count(name string, amount int) {
	countsLock.Lock()
	defer countsLock.Unlock()
	counts[name] += amount
}

func number(word string) int {
	value, err := strconv.Atoi(word)
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
