//! A small cache of freed memory for each thread, in front of another allocator.
//!
//! mimalloc hands out all free blocks of a page before it reuses one that was just freed. In a large heap
//! most of those are in no processor cache. This cache returns the block that was freed last, as tcmalloc
//! and jemalloc do. Building those would need `make`, which a machine with only Rust may lack.
//!
//! A thread keeps less than 1 MiB, and returns it when it ends.

#![expect(unsafe_code, reason = "an allocator")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

use mimalloc::MiMalloc;

/// The alignment of all cached blocks, and the smallest size.
const ALIGN: usize = 16;
/// The size of the largest cached blocks.
const LARGEST: usize = 16 << 10;
/// A list takes no further block once it holds this many bytes, or this many blocks.
const LIST_BYTES: usize = 24 << 10;
const LIST_BLOCKS: usize = 120;
const CLASSES: usize = Class::of_size(LARGEST).index + 1;

/// A size class. There are four for each power of two, as in mimalloc, so rounding wastes nothing more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Class {
    index: usize,
    size: usize,
}

impl Class {
    #[inline]
    const fn of_size(size: usize) -> Self {
        let last = size.saturating_sub(1);
        // The sizes of this class and its neighbours differ by `1 << shift`, which is at least `ALIGN`.
        let shift = (last | (ALIGN * 4)).ilog2() - 2;
        let steps = last >> shift;
        Self { index: (shift - ALIGN.ilog2()) as usize * 4 + steps, size: (steps + 1) << shift }
    }

    #[inline]
    fn of(layout: Layout) -> Option<Self> {
        (layout.size() <= LARGEST && layout.align() <= ALIGN).then(|| Self::of_size(layout.size()))
    }

    #[inline]
    fn layout(self) -> Layout {
        // SAFETY: `ALIGN` is a power of two, and the size is at most `LARGEST`.
        unsafe { Layout::from_size_align_unchecked(self.size, ALIGN) }
    }
}

/// The free blocks of one class. An array holds their addresses, because reading a link from a block
/// would often miss the processor's cache.
struct List {
    length: Cell<usize>,
    blocks: [Cell<*mut u8>; LIST_BLOCKS],
}

impl List {
    const fn new() -> Self {
        Self { length: Cell::new(0), blocks: [const { Cell::new(ptr::null_mut()) }; LIST_BLOCKS] }
    }

    #[inline]
    fn pop(&self) -> Option<*mut u8> {
        let last = self.length.get().checked_sub(1)?;
        self.length.set(last);
        self.blocks.get(last).map(Cell::get)
    }

    /// Returns false if the list is full.
    ///
    /// # Safety
    /// The caller must give up a block that mimalloc has allocated with the layout of this list's class.
    #[inline]
    unsafe fn push(&self, block: *mut u8, class: Class) -> bool {
        let length = self.length.get();
        let has_room = length < LIST_BLOCKS && length * class.size < LIST_BYTES;
        if has_room {
            self.blocks[length].set(block);
            self.length.set(length + 1);
        }
        has_room
    }
}

struct Lists([List; CLASSES]);

impl Drop for Lists {
    fn drop(&mut self) {
        let mut class = Class::of_size(1);
        while let Some(list) = self.0.get(class.index) {
            while let Some(block) = list.pop() {
                // SAFETY: `push` requires that mimalloc has allocated it with this layout.
                unsafe { MiMalloc.dealloc(block, class.layout()) };
            }
            class = Class::of_size(class.size + 1);
        }
    }
}

thread_local! {
    static LISTS: Lists = const { Lists([const { List::new() }; CLASSES]) };
}

/// mimalloc behind the caches. Once a thread has dropped its cache, it uses mimalloc directly.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CachingAllocator;

impl CachingAllocator {
    /// The allocator, for `#[global_allocator]`.
    pub const GLOBAL: Self = Self;
}

// SAFETY: a layout with a class always gets a block of that class's layout from mimalloc, which is large
// enough and aligned. A block is either in use or in one list. Any thread may free a block of mimalloc.
unsafe impl GlobalAlloc for CachingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = Class::of(layout);
        let cached = class.and_then(|class| LISTS.try_with(|it| it.0[class.index].pop()).ok()?);
        // SAFETY: neither layout is empty.
        cached.unwrap_or_else(|| unsafe { MiMalloc.alloc(class.map_or(layout, Class::layout)) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let class = Class::of(layout);
        // SAFETY: `alloc` has taken the block from mimalloc, with the layout of its class if it has one.
        unsafe {
            if !class.is_some_and(|class| {
                LISTS.try_with(|it| it.0[class.index].push(block, class)) == Ok(true)
            }) {
                MiMalloc.dealloc(block, class.map_or(layout, Class::layout));
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the layout is not empty, and a new block has at least its size.
        unsafe {
            if Class::of(layout).is_none() {
                return MiMalloc.alloc_zeroed(layout);
            }
            let block = self.alloc(layout);
            if !block.is_null() {
                block.write_bytes(0, layout.size());
            }
            block
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new layout is valid, and that the block has the old one.
        unsafe {
            let wanted = Layout::from_size_align_unchecked(size, layout.align());
            match (Class::of(layout), Class::of(wanted)) {
                (None, None) => MiMalloc.realloc(block, layout, size),
                (old, new) if old == new => block,
                _ => {
                    let moved = self.alloc(wanted);
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, layout.size().min(size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;

    const ALLOCATOR: CachingAllocator = CachingAllocator::GLOBAL;

    fn layout(size: usize, align: usize) -> Layout {
        Layout::from_size_align(size, align).expect("valid")
    }

    #[test]
    fn each_size_has_the_smallest_class_that_holds_it() {
        let mut class = Class { index: 0, size: ALIGN };
        for size in 1..=LARGEST {
            if size > class.size {
                class = Class { index: class.index + 1, ..Class::of_size(size) };
            }
            assert_eq!(Class::of_size(size), class);
            assert!(
                class.size.is_multiple_of(ALIGN)
                    && (size..=size + ALIGN.max(size / 4)).contains(&class.size)
            );
        }
        assert_eq!(class, Class { index: CLASSES - 1, size: LARGEST });
    }

    #[test]
    fn the_last_freed_block_is_reused_and_a_thread_keeps_little() {
        // SAFETY: each block is freed once, with its layout.
        unsafe {
            let [first, second] = [(); 2].map(|()| ALLOCATOR.alloc(layout(100, 8)));
            for block in [first, second] {
                block.write_bytes(7, 100);
                ALLOCATOR.dealloc(block, layout(100, 8));
            }
            assert_eq!(ALLOCATOR.alloc_zeroed(layout(112, 16)), second);
            assert_eq!(slice::from_raw_parts(second, 112), [0; 112]);
            ALLOCATOR.dealloc(second, layout(112, 16));
            for size in (1..=LARGEST).step_by(16) {
                let blocks: Vec<_> = (0..=2 * LIST_BYTES / size.max(ALIGN))
                    .map(|_| ALLOCATOR.alloc(layout(size, 1)))
                    .collect();
                blocks.into_iter().for_each(|block| ALLOCATOR.dealloc(block, layout(size, 1)));
            }
        }
        let mut classes: Vec<_> = (1..=LARGEST).map(Class::of_size).collect();
        classes.dedup();
        let mut kept = 0;
        for Class { index, size } in classes {
            let blocks = LISTS.with(|lists| lists.0[index].length.get());
            assert_eq!(blocks, LIST_BYTES.div_ceil(size).min(LIST_BLOCKS), "of {size} bytes");
            kept += blocks * size;
        }
        assert!(kept < 1 << 20, "{kept}");
    }

    #[test]
    fn a_block_keeps_its_contents_and_alignment_through_every_change_of_size() {
        let sizes = [1, 16, 17, 64, 65, 80, 4_112, LARGEST, LARGEST + 1, 100_000];
        for (align, from, to) in [1, 16, 64].into_iter().flat_map(|align| {
            sizes.into_iter().flat_map(move |from| sizes.map(|to| (align, from, to)))
        }) {
            // SAFETY: the block is used within its size, and freed once with its layout.
            unsafe {
                let block = ALLOCATOR.alloc(layout(from, align));
                block.write_bytes(7, from);
                let block = ALLOCATOR.realloc(block, layout(from, align), to);
                assert!(block.addr().is_multiple_of(align));
                assert!(slice::from_raw_parts(block, from.min(to)).iter().all(|byte| *byte == 7));
                block.write_bytes(9, to);
                ALLOCATOR.dealloc(block, layout(to, align));
            }
        }
    }
}
