//! The part of Thrift's compact protocol that Parquet's headers and footer need.

const TRUE: u8 = 1;
const I32: u8 = 5;
const I64: u8 = 6;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

pub(super) fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn write_signed(out: &mut Vec<u8>, value: i64) {
    write_varint(out, (value << 1 ^ value >> 63) as u64);
}

fn write_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    write_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// An encoded structure. Field IDs must ascend in steps of at most 15.
#[derive(Clone, Default)]
pub(super) struct Struct {
    fields: Vec<u8>,
    last_id: u8,
}

impl Struct {
    fn field(mut self, id: u8, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        self.fields.push((id - self.last_id) << 4 | kind);
        self.last_id = id;
        write(&mut self.fields);
        self
    }

    fn list<T>(self, id: u8, kind: u8, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) -> Self {
        self.field(id, LIST, |out| {
            out.push((items.len().min(15) as u8) << 4 | kind);
            if items.len() >= 15 {
                write_varint(out, items.len() as u64);
            }
            for item in items {
                write(out, item);
            }
        })
    }

    pub(super) fn set(self, id: u8) -> Self {
        self.field(id, TRUE, |_| {})
    }

    pub(super) fn i32(self, id: u8, value: usize) -> Self {
        self.field(id, I32, |out| write_signed(out, value as i64))
    }

    pub(super) fn i64(self, id: u8, value: u64) -> Self {
        self.field(id, I64, |out| write_signed(out, value as i64))
    }

    pub(super) fn binary(self, id: u8, bytes: &[u8]) -> Self {
        self.field(id, BINARY, |out| write_binary(out, bytes))
    }

    pub(super) fn nested(self, id: u8, value: &Self) -> Self {
        self.field(id, STRUCT, |out| value.write(out))
    }

    pub(super) fn i32_list(self, id: u8, items: &[usize]) -> Self {
        self.list(id, I32, items, |out, item| write_signed(out, *item as i64))
    }

    pub(super) fn text_list(self, id: u8, items: &[&str]) -> Self {
        self.list(id, BINARY, items, |out, item| write_binary(out, item.as_bytes()))
    }

    pub(super) fn struct_list(self, id: u8, items: &[Self]) -> Self {
        self.list(id, STRUCT, items, |out, item| item.write(out))
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.fields);
        out.push(0);
    }
}
