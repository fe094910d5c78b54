//! Writes a response one row at a time. A row is many times as large in memory as on the wire, so a long response must
//! not hold all of its rows at once. Owns the bytes of one frame. Any core.

use super::array::Array;
use super::field::Field;
use super::header::encode_response_header;
use super::message::{FRAME_LENGTH_BYTES, Message, set_frame_length, shape};
use super::reader::Shape;
use super::writer::{EncodeError, Gap, Writer};

/// A response whose rows are being written.
#[derive(Debug)]
pub struct RowWriter {
    message: &'static str,
    shape: Shape,
    out: Vec<u8>,
    /// The fields of the response after its rows.
    tail: Vec<u8>,
    /// The number of rows that the array still lacks.
    missing_count: usize,
    /// The positions of the records that the caller sends without a copy.
    gaps: Vec<Gap>,
}

/// A row whose own rows are being written.
#[derive(Debug)]
#[must_use]
pub struct OpenRow {
    /// The fields of the row after its own rows.
    tail: Vec<u8>,
    /// The number of rows that follow this row.
    later_count: usize,
}

impl RowWriter {
    /// Begins a frame with room for `capacity` bytes. `response` puts an array of `count` rows into the response.
    ///
    /// # Errors
    /// As [`Message::encode`].
    pub fn begin<'a, M: Message<'a>, T: 'a>(
        (version, correlation_id): (i16, i32),
        capacity: usize,
        count: usize,
        response: impl FnOnce(Array<'a, T>) -> M,
    ) -> Result<Self, EncodeError> {
        let mut out = Vec::with_capacity(capacity);
        out.extend_from_slice(&[0; FRAME_LENGTH_BYTES]);
        encode_response_header(M::API, version, correlation_id, &mut out);
        let shape = shape::<M>(version);
        let mut writer =
            Self { message: M::NAME, shape, out, tail: Vec::new(), missing_count: count, gaps: Vec::new() };
        writer.tail = writer.write_head(&response(Array::elsewhere(count)))?;
        Ok(writer)
    }

    /// Returns the size of the frame so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.out.len() + self.tail.len()
    }

    /// Writes the next row.
    ///
    /// # Errors
    /// As [`Message::encode`].
    pub fn push<'a>(&mut self, row: &impl Field<'a>) -> Result<(), EncodeError> {
        self.missing_count -= 1;
        row.write(&mut Writer::new(self.message, &mut self.out, self.shape, Some(&mut self.gaps)), "row")
    }

    /// Writes the next row, which has rows of its own. `row` puts the array of `inner` into the row.
    ///
    /// # Errors
    /// As [`Message::encode`].
    pub fn push_nested<'a, R: Field<'a>, T: Field<'a> + 'a>(
        &mut self,
        row: impl FnOnce(Array<'a, T>) -> R,
        mut inner: impl ExactSizeIterator<Item = T>,
    ) -> Result<(), EncodeError> {
        let open = self.open(inner.len(), row)?;
        inner.try_for_each(|row| self.push(&row))?;
        self.close(open);
        Ok(())
    }

    /// Begins the next row. The next `count` rows are its own, and `row` puts their array into it.
    ///
    /// # Errors
    /// As [`Message::encode`].
    pub fn open<'a, R: Field<'a>, T: 'a>(
        &mut self,
        count: usize,
        row: impl FnOnce(Array<'a, T>) -> R,
    ) -> Result<OpenRow, EncodeError> {
        let tail = self.write_head(&row(Array::elsewhere(count)))?;
        Ok(OpenRow { tail, later_count: std::mem::replace(&mut self.missing_count, count) - 1 })
    }

    /// Ends a row.
    ///
    /// # Panics
    /// If rows of its own are missing.
    pub fn close(&mut self, row: OpenRow) {
        assert_eq!(self.missing_count, 0, "a row of a {} lacks rows", self.message);
        self.out.extend(row.tail);
        self.missing_count = row.later_count;
    }

    /// Returns the whole frame.
    ///
    /// # Errors
    /// The frame is longer than its length can say.
    ///
    /// # Panics
    /// If rows are missing, or if records are elsewhere.
    pub fn finish(self) -> Result<Vec<u8>, EncodeError> {
        assert!(self.gaps.is_empty(), "a {} lacks records", self.message);
        self.finish_parts().map(|(frame, _)| frame)
    }

    /// Returns the frame and the gaps for its records, as [`append_response_parts`](super::append_response_parts) does.
    ///
    /// # Errors
    /// As [`finish`](Self::finish).
    ///
    /// # Panics
    /// If rows are missing.
    pub fn finish_parts(mut self) -> Result<(Vec<u8>, Vec<Gap>), EncodeError> {
        assert_eq!(self.missing_count, 0, "a {} lacks rows", self.message);
        self.out.extend_from_slice(&self.tail);
        set_frame_length(&mut self.out, 0, self.gaps.iter().map(|gap| gap.bytes).sum())?;
        Ok((self.out, self.gaps))
    }

    /// Writes a structure up to the rows that are elsewhere. Returns its bytes after these rows.
    fn write_head<'a>(&mut self, structure: &impl Field<'a>) -> Result<Vec<u8>, EncodeError> {
        let mut gaps = Vec::new();
        structure.write(&mut Writer::new(self.message, &mut self.out, self.shape, Some(&mut gaps)), "rows")?;
        Ok(gaps.first().map_or_else(Vec::new, |gap| self.out.split_off(gap.at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::*;

    #[test]
    fn rows_that_are_written_one_by_one_leave_the_same_gaps_for_records() {
        let partition = |bytes| FetchPartitionResponse { records: Records::Elsewhere(bytes), ..Default::default() };
        let partitions = [7, 0, 300].map(partition);
        let topic = |partitions| FetchTopicResponse { topic: "t", partitions, ..Default::default() };
        let response = |responses| FetchResponse { responses, ..Default::default() };
        for version in [4, 12] {
            let mut whole = (Vec::new(), Vec::new());
            let topics = vec![topic(partitions.clone().into()); 2];
            append_response_parts(&mut whole.0, &mut whole.1, version, 5, &response(topics.into())).unwrap();

            let mut writer = RowWriter::begin((version, 5), 0, 2, response).unwrap();
            writer.push_nested(topic, partitions.iter().cloned()).unwrap();
            writer.push_nested(topic, partitions.iter().cloned()).unwrap();
            assert_eq!(writer.finish_parts().unwrap(), whole, "version {version}");
        }
    }

    #[test]
    fn rows_that_are_written_one_by_one_give_the_same_frame_and_are_weighed() {
        let partitions = |count| (0..count).map(|index| ProducePartitionResponse { index, ..Default::default() });
        let topic = |partition_responses| ProduceTopicResponse { name: "t", partition_responses, ..Default::default() };
        let response = |responses| ProduceResponse { responses, throttle_time_ms: 7, ..Default::default() };
        for version in [0, 8, 9] {
            let topics = [3, 0, 2].map(|count| topic(partitions(count).collect()));
            let mut whole = Vec::new();
            append_response(&mut whole, version, 5, &response(topics.clone().into())).unwrap();
            let mut writer = RowWriter::begin((version, 5), 0, 3, response).unwrap();
            writer.push_nested(topic, partitions(3)).unwrap();
            writer.push_nested(topic, partitions(0)).unwrap();
            writer.push(&topics[2]).unwrap();
            assert_eq!(writer.finish().unwrap(), whole, "version {version}");

            let (_, body) = decode_response_header(ApiKey::Produce, version, &whole[FRAME_LENGTH_BYTES..]).unwrap();
            let (_, weight) = ProduceResponse::decode_weighed(body, version).unwrap();
            assert_eq!(weight, Weight { outer_rows: 3, inner_rows: 5, text_bytes: 3 });
        }
    }
}
