//! Asks Linux to map a server's code and heap with 2 MiB pages.
//!
//! A statement uses code and data on more 4 KiB pages than the processor's TLB holds. A kernel or file
//! system without support refuses the requests, and nothing changes.
//!
//! The huge pages of the code belong to the page cache, so all servers on a machine share them. `build.rs`
//! gives the code the alignment that they need.
//!
//! A huge page of the heap is resident even if most of it is free, so only the start of the heap gets them.
//! mimalloc's own option would apply to all of it, and also to the demo and to experiments.

use std::ops::Range;

const HUGE_PAGE: usize = 2 << 20;
/// The allocator prefers low addresses, so a busy node fills this much of its heap anyway.
const HUGE_HEAP: usize = 192 << 20;

/// Returns at once. A thread waits for the kernel, which reads all of the code.
pub fn request_for_code() {
    let collapse =
        || advise(request_for_code as *const () as usize, usize::MAX, libc::MADV_COLLAPSE);
    let _ = std::thread::Builder::new().spawn(collapse);
}

/// Applies to memory that is first used after the call.
pub fn request_for_heap() {
    let block = std::hint::black_box(vec![0_u8]);
    advise(block.as_ptr().addr(), HUGE_HEAP, libc::MADV_HUGEPAGE);
}

/// Gives the kernel advice on at most the first `most` bytes of the mapping that contains an address.
fn advise(address: usize, most: usize, advice: libc::c_int) {
    // A dev build has several times as much code, and is slow anyway.
    if cfg!(debug_assertions) {
        return;
    }
    allow_for_process();
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    if let Some(pages) = huge_pages_around(&maps, address, most) {
        // SAFETY: neither kind of advice changes the contents or the protection of memory.
        #[expect(unsafe_code, reason = "one call of the C library")]
        unsafe {
            libc::madvise(pages.start as *mut libc::c_void, pages.len(), advice);
        }
    }
}

/// mimalloc has turned huge pages off for the whole process, because its feature `no_thp` is set. That
/// would make the kernel ignore all advice. If the user has set mimalloc's option, its choice stays.
fn allow_for_process() {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        set_disabled(false);
    }
}

fn set_disabled(is_disabled: bool) {
    let (flag, unused) = (libc::c_ulong::from(is_disabled), libc::c_ulong::MIN);
    // SAFETY: this operation takes no pointer, and changes only the size of future pages.
    #[expect(unsafe_code, reason = "one call of the C library")]
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, flag, unused, unused, unused);
    }
}

/// The first whole huge pages within the mapping that contains an address, up to `most` bytes.
fn huge_pages_around(maps: &str, address: usize, most: usize) -> Option<Range<usize>> {
    let mut mappings = maps.lines().filter_map(|line| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    });
    let mapping = mappings.find(|it| it.contains(&address))?;
    let start = mapping.start.next_multiple_of(HUGE_PAGE);
    let end = mapping.end.min(start.saturating_add(most));
    Some(start..end / HUGE_PAGE * HUGE_PAGE).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_are_allowed_again_after_the_allocator_has_disabled_them() {
        let state = || {
            let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
            status.lines().find(|line| line.starts_with("THP_enabled")).map(str::to_owned)
        };
        set_disabled(false);
        let allowed = state();
        set_disabled(true);
        allow_for_process();
        assert_eq!(state(), allowed);
    }

    #[test]
    fn only_whole_pages_of_the_mapping_are_chosen() {
        let maps = "1000-3000 r--p 0 fe:00 7 /a b\n3000-7ff000 r-xp 2000 fe:00 7 /a b\n";
        assert_eq!(huge_pages_around(maps, 0x4000, usize::MAX), Some(0x20_0000..0x60_0000));
        assert_eq!(huge_pages_around(maps, 0x4000, HUGE_PAGE), Some(0x20_0000..0x40_0000));
        assert_eq!(huge_pages_around(maps, 0x2000, usize::MAX), None);
        assert_eq!(huge_pages_around(maps, 0x80_0000, usize::MAX), None);
    }
}
