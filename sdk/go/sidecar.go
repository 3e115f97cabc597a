package homing

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"agent.internal/homing/internal/launch"
)

// mounts is the file that stands for a process's mount namespace on Linux.
const mounts = "/proc/self/ns/mnt"

// IdentifyPath finds out which file a path means to the daemon, which may have other mounts.
func (c *Client) IdentifyPath(ctx context.Context, request IdentifyPath) (PathIdentity, error) {
	request.Path = absolute(request.Path)
	return post[PathIdentity](ctx, c, "/v1/paths/identify", request)
}

// postWithPath works like post for a request that names the local path.
func postWithPath[Result any](
	ctx context.Context, c *Client, route string, request any, path string,
) (result Result, err error) {
	if isNeeded, err := c.needsProgram(ctx, path); err != nil {
		return result, err
	} else if isNeeded {
		return throughProgram[Result, any](ctx, c, route, request, nil)
	}
	return post[Result](ctx, c, route, request)
}

// followWithPath works like follow for a request that names the local path.
func followWithPath[Result, Progress any](
	ctx context.Context, c *Client, route string, request any, path string, progress func(Progress),
) (result Result, err error) {
	if isNeeded, err := c.needsProgram(ctx, path); err != nil {
		return result, err
	} else if isNeeded {
		return throughProgram[Result](ctx, c, route, request, progress)
	}
	return follow[Result](ctx, c, route, request, progress)
}

// needsProgram reports whether the homing program has to read or write a path for the daemon.
func (c *Client) needsProgram(ctx context.Context, path string) (bool, error) {
	if path == "" {
		return false, nil
	}
	differs, err := c.differs(ctx, path)
	if _, missing := exec.LookPath(launch.Binary()); differs || err != nil || missing != nil {
		return differs, err
	}
	// Below a shared directory, a volume or the right to write can still differ.
	return c.differs(ctx, mounts)
}

func (c *Client) differs(ctx context.Context, path string) (bool, error) {
	theirs, err := c.IdentifyPath(ctx, IdentifyPath{Path: path})
	if err != nil {
		return false, err
	}
	var ours syscall.Stat_t
	for syscall.Stat(path, &ours) != nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	return theirs.Identity != fmt.Sprintf("%d:%d", uint64(ours.Dev), ours.Ino), nil
}

// throughProgram sends a request with "homing api", which prints its progress and then its result.
func throughProgram[Result, Progress any](
	ctx context.Context, c *Client, route string, request any, progress func(Progress),
) (result Result, err error) {
	var body, stderr bytes.Buffer
	if err := encode(&body, request); err != nil {
		return result, invalidRequest(err)
	}
	api := exec.CommandContext(ctx, launch.Binary(), "-o", "jsonl", "api", route, "--data", "-")
	api.Env = append(os.Environ(), "HOMING_HOME="+filepath.Dir(c.socket), "HOMING_SOCKET="+c.socket)
	api.Stdin, api.Stderr = &body, &stderr
	stdout, err := api.StdoutPipe()
	if err == nil {
		err = api.Start()
	}
	if err != nil {
		return result, newError(ErrUsage, "the daemon can reach this path only through the homing program",
			err.Error(), "install homing, or set HOMING_BIN to its path")
	}
	var last json.RawMessage
	for lines := json.NewDecoder(stdout); lines.Decode(&last) == nil; {
		var head struct{ Schema string }
		var update Progress
		isProgress := json.Unmarshal(last, &head) == nil && strings.Contains(head.Schema, "_progress/")
		if isProgress && progress != nil && decode(last, &update) == nil {
			progress(update)
		}
	}
	if err := api.Wait(); err != nil {
		unknown := newError(ErrInternal, "homing api failed", cmp.Or(stderr.String(), err.Error()), "")
		return result, cmp.Or[error](ctx.Err(), reportedError(stderr.Bytes()), unknown)
	}
	err = decode(last, &result)
	return result, err
}
