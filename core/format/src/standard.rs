//! The types of the standard library in the tagged format.

use crate::{Decode, Encode, Read, Reader, Unreadable, Writer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Implements both traits for a type whose default is unset.
macro_rules! stored {
    ([$($name:ident $(: $bound:path)?),*] $type:ty, |$it:ident, $to:ident, $from:ident|
     $is_unset:expr, $put:expr, $take:expr $(; $encode:item $decode:item)?) => {
        impl<$($name: Encode),*> Encode for $type {
            fn put(&self, $to: &mut Writer) {
                let $it = self;
                $put;
            }
            #[inline]
            fn is_unset(&self) -> bool {
                let $it = self;
                $is_unset
            }
            $($encode)?
        }
        impl<$($name: Decode $(+ $bound)?),*> Decode for $type {
            fn take($from: &mut Reader<'_>) -> Read<Self> {
                $take
            }
            #[inline]
            fn unset() -> Option<Self> {
                Some(Self::default())
            }
            $($decode)?
        }
    };
}

macro_rules! numbers {
    ($($type:ident)*) => {$(
        stored! { [] $type, |it, to, from|
            *it == Self::default(), drop(to.cbor.$type(*it)), from.0.$type().map_err(Unreadable::new) }
    )*};
}

numbers!(bool u16 u32 u64 u128 i16 i32 i64);

stored! { [] u8, |it, to, from| *it == 0, drop(to.cbor.u8(*it)), from.0.u8().map_err(Unreadable::new);
    fn put_all(items: &[Self], to: &mut Writer) {
        let _ = to.cbor.bytes(items);
    }
    fn take_all(from: &mut Reader<'_>) -> Read<Vec<Self>> {
        from.0.bytes().map(<[u8]>::to_vec).map_err(Unreadable::new)
    }
}
stored! { [] usize, |it, to, from|
*it == 0, (*it as u64).put(to), Self::try_from(u64::take(from)?).map_err(Unreadable::new) }
stored! { [] String, |it, to, from| it.is_empty(), it.as_str().put(to), from.text().map(Self::from) }
stored! { [] Box<str>, |it, to, from| it.is_empty(), (**it).put(to), from.text().map(Self::from) }
stored! { [T] Vec<T>, |it, to, from| it.is_empty(), T::put_all(it, to), T::take_all(from) }
stored! { [T] Box<[T]>, |it, to, from| it.is_empty(), T::put_all(it, to), T::take_all(from).map(Self::from) }
stored! { [T] VecDeque<T>, |it, to, from| it.is_empty(), put_each(it.iter(), to), take_each(from.array()?, from, T::take) }
stored! { [T: Ord] BTreeSet<T>, |it, to, from|
it.is_empty(), put_each(it.iter(), to), take_each(from.array()?, from, T::take) }
stored! { [K: Ord, V] BTreeMap<K, V>, |it, to, from| it.is_empty(),
    {
        to.map(it.len());
        for (key, value) in it {
            key.put(to);
            value.put(to);
        }
    },
    take_each(from.map()?, from, |from| Ok((from.value()?, from.value()?)))
}
// Outside of a field it is a list, because `null` could not tell `Some(None)` from `None`.
stored! { [T] Option<T>, |it, to, from| it.is_none(), put_each(it.iter(), to),
    match from.array()? {
        0 => Ok(None),
        1 => from.value().map(Some),
        _ => Err(Unreadable::new("an option has several values")),
    };
    fn put_field(&self, to: &mut Writer) {
        self.iter().for_each(|value| value.put(to));
    }
    fn take_field(from: &mut Reader<'_>) -> Read<Self> {
        from.value().map(Some)
    }
}

fn put_each<'a, T: Encode + 'a>(items: impl ExactSizeIterator<Item = &'a T>, to: &mut Writer) {
    to.array(items.len());
    items.for_each(|item| item.put(to));
}

fn take_each<T, All: Default + Extend<T>>(
    length: usize,
    from: &mut Reader<'_>,
    take: fn(&mut Reader<'_>) -> Read<T>,
) -> Read<All> {
    let mut all = All::default();
    for _ in 0..length {
        all.extend(Some(take(from)?));
    }
    Ok(all)
}

impl Encode for str {
    fn put(&self, to: &mut Writer) {
        let _ = to.cbor.str(self);
    }
}

impl<T: Encode> Encode for [T] {
    fn put(&self, to: &mut Writer) {
        T::put_all(self, to);
    }
}

impl<T: Encode + ?Sized> Encode for &T {
    fn put(&self, to: &mut Writer) {
        (**self).put(to);
    }
}

impl<T: Encode, const N: usize> Encode for [T; N] {
    fn put(&self, to: &mut Writer) {
        T::put_all(self, to);
    }
}

impl<T: Decode, const N: usize> Decode for [T; N] {
    fn take(from: &mut Reader<'_>) -> Read<Self> {
        Self::try_from(T::take_all(from)?).map_err(|_| Unreadable::new("an array has another length"))
    }
}

macro_rules! pointers {
    ($($pointer:ident)*) => {$(
        impl<T: Encode> Encode for $pointer<T> {
            fn put(&self, to: &mut Writer) {
                (**self).put(to);
            }
        }
        impl<T: Decode> Decode for $pointer<T> {
            fn take(from: &mut Reader<'_>) -> Read<Self> {
                from.value().map(Self::new)
            }
        }
    )*};
}

pointers!(Box Arc);

macro_rules! tuples {
    ($($length:literal: $($name:ident $at:tt)*;)*) => {$(
        impl<$($name: Encode),*> Encode for ($($name),*) {
            fn put(&self, to: &mut Writer) {
                to.array($length);
                $(self.$at.put(to);)*
            }
        }
        impl<$($name: Decode),*> Decode for ($($name),*) {
            fn take(from: &mut Reader<'_>) -> Read<Self> {
                from.array_of($length)?;
                Ok(($($name::take(from)?),*))
            }
        }
    )*};
}

tuples!(2: A 0 B 1; 3: A 0 B 1 C 2; 4: A 0 B 1 C 2 D 3;);
