// Usage: mac-rules PROGRAM [ARGUMENT...]
//
// Runs a program and its descendants on Linux, with these rules of macOS for stream sockets:
//
// * shutdown fails with ENOTCONN for a direction that has ended. If that is the input, SHUT_RDWR
//   leaves the output open.
// * The other end of a Unix socket is not told of SHUT_RD.
// * setsockopt and getpeername fail with EINVAL once both directions have ended.
//
// It answers the calls through seccomp_unotify(2), because Go and rustix bypass the C library.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

// The answer that leaves a call to the kernel. Any other is an error number, or 0 for success.
constexpr int AS_ON_LINUX = -1;

static pid_t program;

static int option(int fd, int name) {
  int value = -1;
  getsockopt(fd, SOL_SOCKET, name, &value, &(socklen_t){sizeof value});
  return value;
}

static bool has_output_ended(int fd) {
  // On TCP, an empty write would take a pending error from the program.
  struct tcp_info tcp;
  if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &tcp, &(socklen_t){sizeof tcp}) == 0)
    return tcp.tcpi_state == TCP_FIN_WAIT1 || tcp.tcpi_state == TCP_FIN_WAIT2;
  return send(fd, "", 0, MSG_NOSIGNAL | MSG_DONTWAIT) < 0 && errno == EPIPE;
}

static int answer(int fd, const struct seccomp_data *call) {
  if (option(fd, SO_TYPE) != SOCK_STREAM) return AS_ON_LINUX;
  struct pollfd state = {.fd = fd, .events = POLLRDHUP};
  bool has_input_ended = poll(&state, 1, 0) > 0 && state.revents & POLLRDHUP;
  if (has_input_ended && state.revents & POLLHUP) return call->nr == SYS_shutdown ? ENOTCONN : EINVAL;
  if (call->nr != SYS_shutdown) return AS_ON_LINUX;
  int how = (int)call->args[1];
  if (how == SHUT_WR ? has_output_ended(fd) : has_input_ended) return ENOTCONN;
  return how == SHUT_RD && option(fd, SO_DOMAIN) == AF_UNIX ? 0 : AS_ON_LINUX;
}

// Returns a copy of a thread's descriptor, or -1.
static int borrow(pid_t thread, int fd) {
  char line[256];
  snprintf(line, sizeof line, "/proc/%d/status", thread);
  FILE *status = fopen(line, "r");
  if (!status) return -1;
  pid_t id = 0;
  while (!id && fgets(line, sizeof line, status)) sscanf(line, "Tgid: %d", &id);
  fclose(status);
  int process = syscall(SYS_pidfd_open, id, 0);
  int copy = syscall(SYS_pidfd_getfd, process, fd, 0);
  close(process);
  return copy;
}

// Returns the descriptor on which the calls arrive. This process must make none of them itself.
static int intercept() {
  struct sock_filter steps[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_shutdown, 3, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_setsockopt, 2, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_getpeername, 1, 0),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  return syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
}

static void reap(int) {
  int saved = errno;
  int status;
  for (pid_t ended; (ended = waitpid(-1, &status, WNOHANG)) > 0;)
    if (ended == program) _exit(WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status));
  errno = saved;
}

int main(int count, char **words) {
  if (count < 2) errx(2, "expected a program");
  int calls = intercept();
  if (calls < 0) err(2, "cannot intercept system calls");
  if (close(borrow(getpid(), calls)) < 0) err(2, "cannot copy descriptors");
  // An ordinary user may inspect only descendants, so daemons must not become orphans.
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  program = fork();
  if (program == 0) execvp(words[1], words + 1);
  if (program <= 0) err(127, "cannot run %s", words[1]);
  signal(SIGCHLD, reap);
  raise(SIGCHLD);
  for (;;) {
    struct seccomp_notif call = {};
    if (ioctl(calls, SECCOMP_IOCTL_NOTIF_RECV, &call) < 0) {
      if (errno == EINTR || errno == ENOENT) continue;
      err(2, "cannot receive a system call");
    }
    int fd = borrow(call.pid, (int)call.data.args[0]);
    int error = answer(fd, &call.data);
    close(fd);
    struct seccomp_notif_resp reply = {.id = call.id};
    if (error == AS_ON_LINUX) reply.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE;
    else reply.error = -error;
    ioctl(calls, SECCOMP_IOCTL_NOTIF_SEND, &reply);
  }
}
