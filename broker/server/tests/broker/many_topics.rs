//! Tests requests that create or delete many topics. The topics of a request share a single metadata log entry, and so
//! a single fsync, but each one gets its own result, and the changes survive a restart.

use std::path::Path;

use ouzel_protocol::Codec;
use ouzel_protocol::kafka::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, KafkaError,
    MetadataRequest, MetadataResponse,
};

use crate::support::directory;
use crate::support::kafka::{KafkaClient, batch, start};

const CREATE_VERSION: i16 = 4;
const DELETE_VERSION: i16 = 4;

/// Counts the entries of the metadata log. Each entry was one write and one sync. The copy of the log is not counted.
fn entries(data_dir: &Path) -> usize {
    let files = std::fs::read_dir(data_dir.join("metadata")).expect("the broker made it");
    let count = |path| {
        let bytes = std::fs::read(path).expect("a log is read");
        bytes.chunks(4096).filter(|block| block.starts_with(b"OZML") && block[6] == 2).count()
    };
    let paths = files.map(|file| file.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|kind| kind == "log")).map(count).sum()
}

fn create(client: &mut KafkaClient, names: &[String]) -> Vec<KafkaError> {
    let to_topic =
        |name| CreatableTopic { name, num_partitions: 2, replication_factor: 1, ..CreatableTopic::default() };
    let topics = names.iter().map(|name| to_topic(name.as_str())).collect();
    let response = client.ask(CREATE_VERSION, &CreateTopicsRequest { topics, ..CreateTopicsRequest::default() });
    response.decode::<CreateTopicsResponse<'_>>().topics.iter().map(|topic| topic.error_code).collect()
}

fn delete(client: &mut KafkaClient, names: &[String]) -> Vec<KafkaError> {
    let topic_names = names.iter().map(String::as_str).collect();
    let response = client.ask(DELETE_VERSION, &DeleteTopicsRequest { topic_names, ..DeleteTopicsRequest::default() });
    response.decode::<DeleteTopicsResponse<'_>>().responses.iter().map(|topic| topic.error_code).collect()
}

/// Returns every topic with its leader epochs, by name.
fn epochs(client: &mut KafkaClient) -> Vec<(String, Vec<i32>)> {
    let response = client.ask(9, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let mut found = Vec::new();
    for topic in &response.decode::<MetadataResponse<'_>>().topics {
        let epochs = topic.partitions.iter().map(|partition| partition.leader_epoch).collect();
        found.push((topic.name.unwrap_or_default().to_owned(), epochs));
    }
    found
}

#[test]
fn topics_of_one_request_share_a_log_entry_and_have_their_own_outcomes() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let names: Vec<String> = (0..100).map(|number| format!("topic-{number:03}")).collect();

    let before = entries(dir.path());
    assert_eq!(create(&mut client, &names), [KafkaError::NONE; 100]);
    assert_eq!(entries(dir.path()), before + 1, "one entry for all of them");

    // One of these topics exists already. The others are created all the same.
    let some = ["new-1".to_owned(), names[0].clone(), "a/b".to_owned(), "new-2".to_owned()];
    let exists = KafkaError::TOPIC_ALREADY_EXISTS;
    let invalid = KafkaError::INVALID_TOPIC_EXCEPTION;
    assert_eq!(create(&mut client, &some), [KafkaError::NONE, exists, invalid, KafkaError::NONE]);
    let made = epochs(&mut client);
    assert_eq!(made.len(), 102);
    assert!(made.iter().all(|(_, epochs)| *epochs == [0, 0]));
    broker.stop().expect("a clean stop");

    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(epochs(&mut client).len(), 102, "the entry is read back");
    let before = entries(dir.path());
    assert_eq!(delete(&mut client, &names), [KafkaError::NONE; 100]);
    assert_eq!(entries(dir.path()), before + 1);
    assert_eq!(create(&mut client, &names[..1]), [KafkaError::NONE]);
    assert_eq!(client.produce(&names[0], 1, &batch(Codec::None, &["a"])).base_offset, 0);
    let made = epochs(&mut client);
    let again = made.iter().find(|(name, _)| *name == names[0]).expect("it was created again");
    assert_eq!(again.1, [2, 2], "above the epoch 1 that the restart had brought the old topic to");
    broker.stop().expect("a clean stop");
}
