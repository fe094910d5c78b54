// Runs the serializers of confluent-kafka-go. test_serializers.py describes the arguments, the input and the output.
package main

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// Order is the value from which the Avro and JSON serializers derive their schemas.
type Order struct {
	ID   int32    `avro:"id" json:"id"`
	Item string   `avro:"item" json:"item"`
	Tags []string `avro:"tags" json:"tags"`
}

func main() {
	url, descriptors, schemaType, action := os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	serializer, deserializer := serdes(must(schemaregistry.NewClient(schemaregistry.NewConfig(url))), schemaType)

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		topic, text, _ := strings.Cut(lines.Text(), " ")
		var value any = &Order{}
		if schemaType == "protobuf" {
			value = emptyMessage(descriptors)
		}

		if action == "write" {
			check(fromJSON([]byte(text), value))
			fmt.Println(hex.EncodeToString(must(serializer.Serialize(topic, value))))
		} else {
			check(deserializer.DeserializeInto(topic, must(hex.DecodeString(text)), value))
			fmt.Println(string(must(toJSON(value))))
		}
	}
}

func serdes(client schemaregistry.Client, schemaType string) (serde.Serializer, serde.Deserializer) {
	switch schemaType {
	case "avro":
		return must(avrov2.NewSerializer(client, serde.ValueSerde, avrov2.NewSerializerConfig())),
			must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
	case "json":
		return must(jsonschema.NewSerializer(client, serde.ValueSerde, jsonschema.NewSerializerConfig())),
			must(jsonschema.NewDeserializer(client, serde.ValueSerde, jsonschema.NewDeserializerConfig()))
	default:
		return must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig())),
			must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
	}
}

// emptyMessage returns a shop.Order that is built from protoc's descriptors, so that we need no generated code.
func emptyMessage(path string) proto.Message {
	var files descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile(path)), &files))
	order := must(must(protodesc.NewFiles(&files)).FindDescriptorByName("shop.Order"))
	return dynamicpb.NewMessage(order.(protoreflect.MessageDescriptor))
}

func fromJSON(text []byte, value any) error {
	if message, isProtobuf := value.(proto.Message); isProtobuf {
		return protojson.Unmarshal(text, message)
	}
	return json.Unmarshal(text, value)
}

func toJSON(value any) ([]byte, error) {
	if message, isProtobuf := value.(proto.Message); isProtobuf {
		return protojson.Marshal(message)
	}
	return json.Marshal(value)
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
