//! Asks Linux to map the program's code with 2 MiB pages.
//!
//! A statement runs through code on more 4 KiB pages than the processor's TLB holds. The huge pages belong
//! to the page cache, so all servers on a machine share them. `build.rs` gives the code the alignment that
//! they need. A kernel or file system without support refuses the request, and nothing changes.

use std::ops::Range;

const HUGE_PAGE: usize = 2 << 20;

/// Returns at once. A thread waits for the kernel, which reads all of the code.
pub fn request() {
    // A dev build has several times as much code, and is slow anyway.
    if !cfg!(debug_assertions) {
        let _ = std::thread::Builder::new().spawn(collapse_code);
    }
}

fn collapse_code() {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    if let Some(pages) = huge_pages_around(&maps, collapse_code as *const () as usize) {
        // SAFETY: the range is mapped, and the call changes neither its contents nor its protection.
        #[expect(unsafe_code, reason = "one call of the C library")]
        unsafe {
            libc::madvise(pages.start as *mut libc::c_void, pages.len(), libc::MADV_COLLAPSE);
        }
    }
}

/// The whole huge pages within the mapping that contains an address.
fn huge_pages_around(maps: &str, address: usize) -> Option<Range<usize>> {
    let mut mappings = maps.lines().filter_map(|line| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    });
    let mapping = mappings.find(|it| it.contains(&address))?;
    Some(mapping.start.next_multiple_of(HUGE_PAGE)..mapping.end / HUGE_PAGE * HUGE_PAGE)
        .filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_pages_of_the_mapping_are_chosen() {
        let maps = "1000-3000 r--p 0 fe:00 7 /a b\n3000-7ff000 r-xp 2000 fe:00 7 /a b\n";
        assert_eq!(huge_pages_around(maps, 0x4000), Some(0x20_0000..0x60_0000));
        assert_eq!(huge_pages_around(maps, 0x2000), None);
        assert_eq!(huge_pages_around(maps, 0x80_0000), None);
    }
}
