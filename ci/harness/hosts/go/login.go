// The commands that bring a login of their own (logins.py).
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"
)

type login struct {
	CA, User, Password, Mechanism, Certificate, Key string
}

func (l login) settings() (*tls.Config, sasl.Mechanism, error) {
	ca, err := os.ReadFile(l.CA)
	if err != nil {
		return nil, nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	switch l.Mechanism {
	case "":
		identity, err := tls.LoadX509KeyPair(l.Certificate, l.Key)
		config.Certificates = []tls.Certificate{identity}
		return config, nil, err
	case "PLAIN":
		return config, plain.Mechanism{Username: l.User, Password: l.Password}, nil
	case "SCRAM-SHA-256":
		mechanism, err := scram.Mechanism(scram.SHA256, l.User, l.Password)
		return config, mechanism, err
	case "SCRAM-SHA-512":
		mechanism, err := scram.Mechanism(scram.SHA512, l.User, l.Password)
		return config, mechanism, err
	}
	return nil, nil, errUnsupported
}

func sendAs(ctx context.Context, c command) error {
	config, mechanism, err := c.Login.settings()
	if err != nil {
		return err
	}
	transport.TLS, transport.SASL = config, mechanism
	writer := &kafka.Writer{Addr: kafka.TCP(bootstrap), Topic: c.Topic, Transport: transport, RequiredAcks: kafka.RequireAll, BatchSize: 1}
	defer writer.Close()
	return writer.WriteMessages(ctx, kafka.Message{Value: []byte(c.Value)})
}

// Reads and commits one record as a member of a group.
func readAs(ctx context.Context, c command) (any, error) {
	config, mechanism, err := c.Login.settings()
	if err != nil {
		return nil, err
	}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{bootstrap}, Topic: c.Topic, GroupID: c.Group,
		MaxWait: 500 * time.Millisecond, Dialer: &kafka.Dialer{TLS: config, SASLMechanism: mechanism, Timeout: 30 * time.Second}})
	defer reader.Close()
	message, err := reader.ReadMessage(ctx)
	return string(message.Value), err
}

const loginsInFlightMax = 500

// The logins that the broker has refused since the last request for this number.
var failedLogins atomic.Int64

// Begins c.Count logins a second from another address, each on a new connection, until the program ends.
func failLogins(c command) error {
	config, mechanism, err := c.Login.settings()
	if err != nil {
		return err
	}
	if c.Login.Mechanism != "PLAIN" {
		mechanism = wrongProof{c.Login}
	}
	config.CurvePreferences = []tls.CurveID{tls.X25519}
	dialer := &kafka.Dialer{TLS: config, SASLMechanism: mechanism, LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	inFlight := make(chan bool, loginsInFlightMax)
	go func() {
		for due := time.Now(); ; due = due.Add(time.Second / time.Duration(c.Count)) {
			time.Sleep(time.Until(due))
			inFlight <- true
			go func() {
				if _, err := dialer.Dial("tcp", bootstrap); codeOf(err) == int(kafka.SASLAuthenticationFailed) {
					failedLogins.Add(1)
				}
				<-inFlight
			}()
		}
	}()
	return nil
}

// SCRAM as an attacker uses it: without the cost of a hash.
type wrongProof struct{ login }

func (w wrongProof) Name() string { return w.Mechanism }

func (w wrongProof) Start(context.Context) (sasl.StateMachine, []byte, error) {
	return w, fmt.Appendf(nil, "n,,n=%s,r=nonce", w.User), nil
}

func (w wrongProof) Next(_ context.Context, challenge []byte) (bool, []byte, error) {
	nonce, _, _ := strings.Cut(string(challenge), ",")
	return false, fmt.Appendf(nil, "c=biws,%s,p=%s", nonce, base64.StdEncoding.EncodeToString(make([]byte, 32))), nil
}
