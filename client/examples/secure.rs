//! Connects with TLS and a password, produces one record, and reads it back.
//!
//! `cargo run --example secure -- AUTHORITY_FILE USER PASSWORD_FILE [HOST:PORT] [TOPIC]`, by default 127.0.0.1:9192 and
//! `example`. `ouzel token ca` prints the CA. The topic must exist. The user needs Write and Read on it.

use std::path::Path;

use ouzel_client::{
    Client, ClientConfig, ClientSecurity, ConsumerConfig, Login, Partitions, ProducerConfig, Record, Secret, StartAt,
    Tls,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [authority_file, user, password_file, rest @ ..] = &arguments[..] else {
        return Err("expected AUTHORITY_FILE USER PASSWORD_FILE [HOST:PORT] [TOPIC]".into());
    };
    let bootstrap = rest.first().map_or("127.0.0.1:9192", String::as_str);
    let topic = rest.get(1).map_or("example", String::as_str);

    let security = ClientSecurity::default()
        .tls(Some(Tls::from_files(Some(Path::new(authority_file)), None)?))
        .login(Some(Login::password(user, Secret::read(Path::new(password_file))?)));
    let client = Client::connect(bootstrap, ClientConfig::default().security(security)).await?;

    let producer = client.producer(ProducerConfig::default())?;
    let sent = producer.send(Record::to(topic).value("for your eyes only")).await?;
    producer.close().await?;

    let mut consumer = client.consumer(ConsumerConfig::default())?;
    consumer.assign(topic, Partitions::Only(vec![sent.partition]), StartAt::Offset(sent.offset)).await?;
    let record = consumer.recv().await?;
    println!("partition {} offset {}: {:?}", record.partition, record.offset, record.value);
    Ok(())
}
