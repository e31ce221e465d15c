//! The program and its shared libraries: where their code is mapped, how to unwind through it
//! (`.eh_frame`), and the names of their functions (the symbol tables).

use super::capture::Sample;
use framehop::{CacheNative, ExplicitModuleSectionInfo, Module, UnwinderNative};
use object::{
    Endianness, Object as _, ObjectSection as _, ObjectSymbol as _, ReadCache, SectionKind,
    SymbolKind, read::elf::ElfFile64,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io, iter,
    ops::Range,
    path::Path,
};

/// The maximum depth of a stack in a profile.
const FRAMES_MAX: usize = 128;
/// Opens the running program even after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";

type Elf<'a> = ElfFile64<'a, Endianness, &'a ReadCache<File>>;

/// All code of the process.
pub struct Images {
    /// The program is first, as pprof expects.
    pub mappings: Vec<CodeMapping>,
    unwinder: UnwinderNative<Vec<u8>>,
    cache: CacheNative,
}

/// An executable range of memory.
pub struct CodeMapping {
    pub addresses: Range<u64>,
    pub file_offset: u64,
    pub path: String,
    is_program: bool,
}

impl Images {
    /// Code without a readable file, such as the vDSO, is unwound by frame pointers and has no
    /// function names.
    pub fn load() -> io::Result<Self> {
        let (program, maps) = (fs::read_link(PROGRAM)?, fs::read("/proc/self/maps")?);
        let mut mappings: Vec<_> = String::from_utf8_lossy(&maps)
            .lines()
            .filter_map(|line| CodeMapping::parse(line, &program))
            .collect();
        mappings.sort_by_key(|mapping| !mapping.is_program);
        let mut images = Self {
            mappings,
            unwinder: UnwinderNative::new(),
            cache: CacheNative::new(),
        };
        for module in images
            .mappings
            .iter()
            .filter_map(CodeMapping::unwind_tables)
        {
            images.unwinder.add_module(module);
        }
        Ok(images)
    }

    /// The code addresses of a sample's frames, innermost first. The list ends before a word that
    /// is no code address, so that a wrong unwinding step can't put users' data into a profile.
    pub fn unwind(&mut self, sample: &Sample) -> Vec<u64> {
        let mut read = |address| sample.stack_word(address).ok_or(());
        let (pc, registers) = (sample.registers.pc, sample.registers.for_unwinder());
        let mut frames = self
            .unwinder
            .iter_frames(pc, registers, &mut self.cache, &mut read);
        iter::from_fn(|| Some(frames.next().ok()??.address_for_lookup()))
            .take_while(|address| {
                self.mappings
                    .iter()
                    .any(|code| code.addresses.contains(address))
            })
            .take(FRAMES_MAX)
            .collect()
    }
}

impl CodeMapping {
    /// Parses a line of `/proc/self/maps`; `None` unless the memory is executable.
    fn parse(line: &str, program: &Path) -> Option<Self> {
        let fields: Vec<_> = line.splitn(6, ' ').collect();
        let [range, permissions, offset, _device, _inode, path] = fields[..] else {
            return None;
        };
        let hex = |digits| u64::from_str_radix(digits, 16).ok();
        let ((start, end), path) = (range.split_once('-')?, path.trim_start());
        permissions.contains('x').then_some(Self {
            addresses: hex(start)?..hex(end)?,
            file_offset: hex(offset)?,
            path: path.to_owned(),
            is_program: program.to_string_lossy() == path,
        })
    }

    /// The mangled name of the function at each address, as far as this mapping's file has one.
    pub fn symbols(&self, addresses: &BTreeSet<u64>) -> Option<BTreeMap<u64, String>> {
        let file = self.open()?;
        let elf = Elf::parse(&file).ok()?;
        let bias = self.load_bias(&elf)?;
        let mut names = BTreeMap::new();
        let symbols = elf.dynamic_symbols().chain(elf.symbols());
        for symbol in symbols.filter(|symbol| symbol.kind() == SymbolKind::Text) {
            let start = symbol.address().wrapping_add(bias);
            for address in addresses.range(start..start.saturating_add(symbol.size())) {
                names.extend(symbol.name().map(|name| (*address, name.to_owned())));
            }
        }
        Some(names)
    }

    fn unwind_tables(&self) -> Option<Module<Vec<u8>>> {
        let file = self.open()?;
        let elf = Elf::parse(&file).ok()?;
        let section = |name| {
            let section = elf.section_by_name(name)?;
            let addresses = section.address()..section.address().checked_add(section.size())?;
            Some((addresses, section.data().ok()?.to_vec()))
        };
        let (eh_frame_svma, eh_frame) = section(".eh_frame").unzip();
        let (eh_frame_hdr_svma, eh_frame_hdr) = section(".eh_frame_hdr").unzip();
        let tables = ExplicitModuleSectionInfo {
            eh_frame_svma,
            eh_frame,
            eh_frame_hdr_svma,
            eh_frame_hdr,
            ..Default::default()
        };
        Some(Module::new(
            self.path.clone(),
            self.addresses.clone(),
            self.load_bias(&elf)?,
            tables,
        ))
    }

    fn open(&self) -> Option<ReadCache<File>> {
        let path = if self.is_program { PROGRAM } else { &self.path };
        path.starts_with('/')
            .then(|| File::open(path))?
            .ok()
            .map(ReadCache::new)
    }

    /// An address in memory, minus the same address as the file states it.
    fn load_bias(&self, elf: &Elf<'_>) -> Option<u64> {
        let mut code = elf
            .sections()
            .filter(|section| section.kind() == SectionKind::Text);
        code.find_map(|section| {
            let offset = section.file_range()?.0.checked_sub(self.file_offset)?;
            let mapped = self.addresses.start.checked_add(offset)?;
            (mapped < self.addresses.end).then(|| mapped.wrapping_sub(section.address()))
        })
    }
}
