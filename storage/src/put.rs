//! The methods of [`bytes::BufMut`] for the encoders that each write runs. Those of the library call `memcpy` for each number, unless
//! the program is optimised as a whole.

use bytes::BytesMut;

macro_rules! numbers {
    ($to_bytes:ident: $($name:ident($number:ty)),+) => {$(
        #[inline]
        fn $name(&mut self, number: $number) {
            self.put_slice(&number.$to_bytes());
        }
    )+};
}

/// Appends to a buffer.
pub(crate) trait Put {
    fn put_slice(&mut self, bytes: &[u8]);
    numbers!(to_be_bytes: put_u8(u8), put_i8(i8), put_u16(u16), put_u32(u32), put_u64(u64));
    numbers!(to_le_bytes: put_u16_le(u16), put_u32_le(u32), put_u64_le(u64), put_i32_le(i32), put_i64_le(i64));
}

impl Put for BytesMut {
    #[inline]
    fn put_slice(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}
