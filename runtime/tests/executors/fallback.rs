//! Tests under a seccomp filter that denies io_uring or another system call, as a container's does.

use ouzel_runtime::host::choose_executor;
use ouzel_runtime::{ALIGN, ExecutorKind, OpenMode, RunConfig, probe, run};

#[test]
fn the_conformance_tests_pass_on_epoll() {
    assert_eq!(choose_executor(ExecutorKind::Own).0, ExecutorKind::IoUring, "the other tests must run on io_uring");
    assert_tests_pass_on_epoll(crate::UNTIMED);
}

#[test]
fn a_denied_io_uring_is_a_warning_unless_it_is_required() {
    for error in [libc::EPERM, libc::ENOSYS] {
        without_io_uring(libc::SECCOMP_RET_ERRNO | error as u32, || {
            let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
            let report = probe(dir.path(), ExecutorKind::Own).expect("epoll is enough");
            assert_eq!(report.executor, ExecutorKind::Epoll);
            assert!(
                report
                    .warnings
                    .iter()
                    .any(|text| text.contains("epoll") && text.contains("docs/getting-started/docker.md"))
            );
            assert!(probe(dir.path(), ExecutorKind::IoUring).is_err());
            assert_eq!(start(ExecutorKind::IoUring).expect_err("denied").raw_os_error(), Some(error));
        });
    }
}

#[test]
fn forced_epoll_never_tries_io_uring() {
    without_io_uring(libc::SECCOMP_RET_KILL_PROCESS, || start(choose_executor(ExecutorKind::Epoll).0).expect("ran"));
}

#[test]
fn a_read_from_the_page_cache_needs_no_mincore() {
    let file = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a file");
    let path = file.path();
    std::fs::write(path, [7; ALIGN]).expect("written");
    for executor in [ExecutorKind::IoUring, ExecutorKind::Epoll] {
        without_call(libc::SYS_mincore, libc::SECCOMP_RET_KILL_PROCESS, || {
            let read = run(RunConfig { executor, ..RunConfig::default() }, async |shard| {
                shard.fs().open(path, OpenMode::ReadCached).await.expect("opened").read_resident(ALIGN, 0).await
            });
            assert_eq!(read.expect("ran").expect("resident")[..], [7; ALIGN]);
        });
    }
}

/// Runs the selected tests in a child process whose executor has to fall back to epoll.
pub(crate) fn assert_tests_pass_on_epoll(selection: &[&str]) {
    let denial = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
    without_io_uring(denial, || crate::assert_tests_pass(ExecutorKind::Own, selection));
}

fn start(executor: ExecutorKind) -> std::io::Result<()> {
    run(RunConfig { executor, ..RunConfig::default() }, |shard| async move { shard.yield_now().await })
}

fn without_io_uring(action: u32, test: impl FnOnce() + Send) {
    without_call(libc::SYS_io_uring_setup, action, test);
}

/// Runs `test` on a thread on which a system call has the seccomp `action`. Child processes inherit the filter.
fn without_call(call: libc::c_long, action: u32, test: impl FnOnce() + Send) {
    let step = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, 1, call as u32),
        step(libc::BPF_RET, 0, action),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
            // SAFETY: the kernel only reads `program` and its steps, during the call.
            unsafe {
                assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64), 0);
                assert_eq!(
                    libc::prctl(libc::PR_SET_SECCOMP, u64::from(libc::SECCOMP_MODE_FILTER), &raw const program),
                    0
                );
            }
            test();
        });
    });
}
