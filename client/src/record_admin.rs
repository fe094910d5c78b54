//! The request that deletes the oldest records of partitions.

use ouzel_protocol::kafka::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic};
use ouzel_protocol::{Offset, PartitionIndex};

use crate::admin::Admin;
use crate::cluster::by_owner;
use crate::control::{code_of, index_of, version};
use crate::error::ClientError;

impl Admin {
    /// Deletes the records before the given offset in each of `partitions`, and returns their new log start offsets in
    /// the same order.
    ///
    /// # Errors
    /// Fails if the topic or a partition does not exist, an offset is past the end, the topic is internal or its
    /// cleanup policy is only `compact`, or no leader responds within the operation timeout. Records may still have
    /// been deleted from the other partitions.
    ///
    /// # Cancel safety
    /// If you drop the future, records may be deleted from any of the partitions. It is safe to call this again.
    pub async fn delete_records(
        &self,
        topic: &str,
        partitions: &[(PartitionIndex, Offset)],
    ) -> Result<Vec<Offset>, ClientError> {
        self.cluster().retried(|| self.ask_to_delete_records(topic, partitions)).await
    }

    async fn ask_to_delete_records(
        &self,
        name: &str,
        wanted: &[(PartitionIndex, Offset)],
    ) -> Result<Vec<Offset>, ClientError> {
        let topic = self.cluster().fresh_topic(name).await?;
        let mut starts = vec![Offset::ZERO; wanted.len()];
        for (owner, indices) in by_owner(&topic, wanted)? {
            let connection = self.cluster().connection_towards(owner.as_ref()).await?;
            let partitions = indices.iter().map(|index| DeleteRecordsPartition {
                partition_index: index_of(wanted[*index].0),
                offset: i64::try_from(wanted[*index].1.0).unwrap_or(i64::MAX),
            });
            let topics = [DeleteRecordsTopic { name, partitions: partitions.collect() }].into();
            let request = DeleteRecordsRequest { topics, ..DeleteRecordsRequest::default() };
            let response = self.cluster().ask_at(&connection, version::DELETE_RECORDS, &request).await?;
            let results = response.only(&response.decode::<DeleteRecordsResponse<'_>>()?.topics)?.partitions;
            if results.len() != indices.len() {
                return Err(response.bad(format!("got {} results for {} partitions", results.len(), indices.len())));
            }
            for (index, result) in indices.into_iter().zip(&results) {
                if !result.error_code.is_none() {
                    let (topic, partition) = (name.to_owned(), wanted[index].0);
                    return Err(ClientError::Partition { topic, partition, code: code_of(result.error_code) });
                }
                starts[index] = Offset(u64::try_from(result.low_watermark).unwrap_or_default());
            }
        }
        Ok(starts)
    }
}
