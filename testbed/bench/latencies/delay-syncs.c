// Runs a command whose calls of fsync and fdatasync take a fixed time, and sync nothing.
//
//     delay-syncs MICROSECONDS COMMAND..
//
// It intercepts the calls with seccomp, because programs in Go make them without libc. Concurrent syncs don't wait for each other.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS 1000000000

struct sync_call {
    __u64 id;
    struct timespec end;
};

// The descriptor on which the kernel reports the calls.
static int listener;

static void intercept_syncs(void) {
    struct sock_filter instructions[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {.len = sizeof instructions / sizeof instructions[0], .filter = instructions};

    unsigned flags = SECCOMP_FILTER_FLAG_NEW_LISTENER;
    // Go signals its own threads often, and each signal would restart the sync.
    flags |= SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    // Some kernels slow down filtered processes with further mitigations.
    flags |= SECCOMP_FILTER_FLAG_SPEC_ALLOW;

    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) {
        err(1, "can't intercept syncs");
    }
}

static struct timespec time_after(long long delay_us) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    long long nanoseconds = time.tv_nsec + delay_us * 1000;
    time.tv_sec += nanoseconds / SECOND_NS;
    time.tv_nsec = nanoseconds % SECOND_NS;
    return time;
}

static void *complete(void *argument) {
    struct sync_call *call = argument;
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &call->end, NULL);

    // This fails only if the caller was killed meanwhile.
    struct seccomp_notif_resp response = {.id = call->id};
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
    free(call);
    return NULL;
}

static void serve(long long delay_us) {
    // By default the kernel lets each wait take 50 microseconds longer.
    prctl(PR_SET_TIMERSLACK, 1);

    for (;;) {
        struct seccomp_notif request = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) < 0) {
            if (errno == ENOENT || errno == EINTR) {
                continue;
            }
            err(1, "can't receive a sync");
        }

        struct sync_call *call = malloc(sizeof *call);
        if (call == NULL) {
            err(1, "no memory for a sync");
        }
        call->id = request.id;
        call->end = time_after(delay_us);

        pthread_t thread;
        if (pthread_create(&thread, NULL, complete, call) != 0) {
            errx(1, "no thread for a sync");
        }
        pthread_detach(thread);
    }
}

int main(int argc, char **argv) {
    if (argc < 3) {
        errx(2, "pass the microseconds of a sync, and a command");
    }

    // Nothing keeps running if the benchmark is killed.
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    intercept_syncs();

    // The command replaces this process, so that its caller can signal it and wait for it.
    pid_t child = fork();
    if (child < 0) {
        err(1, "can't fork");
    }
    if (child == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        serve(atoll(argv[1]));
    }

    close(listener);
    execvp(argv[2], &argv[2]);
    err(1, "can't run %s", argv[2]);
}
