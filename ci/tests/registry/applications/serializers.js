// Runs the serializers of @confluentinc/schemaregistry. test_serializers.py describes the arguments, the input and the
// output. The Avro and JSON serializers derive their schemas from the values.

const fs = require("node:fs");
const confluent = require("@confluentinc/schemaregistry");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");

const [url, descriptors, schemaType, action] = process.argv.slice(2);
const client = new confluent.SchemaRegistryClient({ baseURLs: [url] });
const types = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, fs.readFileSync(descriptors)));
const Order = types.getMessage("shop.Order");
const prefix = { avro: "Avro", json: "Json", protobuf: "Protobuf" }[schemaType];
const isProtobuf = schemaType === "protobuf";

async function write(topic, text) {
  // Unlike in the other languages, registering is not the default.
  const settings = { autoRegisterSchemas: true };
  if (isProtobuf) settings.registry = protobuf.createMutableRegistry(Order);
  const serializer = new confluent[`${prefix}Serializer`](client, confluent.SerdeType.VALUE, settings);
  const value = isProtobuf ? protobuf.fromJsonString(Order, text) : JSON.parse(text);
  return (await serializer.serialize(topic, value)).toString("hex");
}

async function read(topic, text) {
  const deserializer = new confluent[`${prefix}Deserializer`](client, confluent.SerdeType.VALUE, {});
  const value = await deserializer.deserialize(topic, Buffer.from(text, "hex"));
  return isProtobuf ? protobuf.toJsonString(Order, value) : JSON.stringify(value);
}

async function main() {
  for (const [, topic, text] of fs.readFileSync(0, "utf8").matchAll(/^(\S+) (.*)$/gm)) {
    console.log(await { write, read }[action](topic, text));
  }
}

main();
