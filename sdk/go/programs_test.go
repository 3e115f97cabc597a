package homing_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func shell(dir string, env []string, script string) *exec.Cmd {
	command := exec.Command("sh", "-ec", script)
	command.Dir, command.Env = dir, env
	return command
}

func TestTheReadmeWorksAsPrinted(t *testing.T) {
	planner, worker := pair(t)
	go serveEcho(listen(t, worker, "echo"))
	readme := string(must(os.ReadFile("README.md"))(t))
	blocks := regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(readme, 3)
	program, fromCheckout, fromGit := blocks[0][1], blocks[1][1], blocks[2][1]

	// Git reads the README's URL from a local repository, and may use no other protocol.
	repository, gitConfig := t.TempDir(), filepath.Join(t.TempDir(), "config")
	check(t, os.CopyFS(filepath.Join(repository, "sdk", "go"), os.DirFS(".")))
	env := append(planner.Env(), "GIT_CONFIG_GLOBAL="+gitConfig, "GOPROXY=direct",
		"GOMODCACHE="+t.TempDir(), "GOFLAGS=-modcacherw", "GOENV="+gitConfig+".go")
	output(t, shell(repository, env, `
		git config --global protocol.allow never
		git config --global protocol.file.allow always
		git config --global "url.file://$PWD.insteadOf" https://git.example.com/team/homing
		git init -q -b main && git add .
		git -c user.name=Test -c user.email=test@example.com commit -qm test`))

	fromCheckout = strings.ReplaceAll(fromCheckout, "/path/to/homing", repository)
	for _, install := range []string{fromCheckout, fromGit} {
		dir := t.TempDir()
		check(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600))
		equal(t, output(t, shell(dir, env, "go mod init hello\n"+install+"go run .")), "hello\n")
	}
}

func TestGRPCWorksFromAnotherModule(t *testing.T) {
	planner, worker := pair(t)
	dir := t.TempDir()
	check(t, os.CopyFS(dir, os.DirFS("testdata/tour")))
	env := append(planner.Env(), "SDK="+must(os.Getwd())(t), "WORKER="+worker.Home)
	output(t, shell(dir, env, `go mod edit -replace "agent.internal/homing=$SDK"`))
	if text, err := shell(dir, env, "go mod download").CombinedOutput(); err != nil {
		t.Skipf("cannot download gRPC: %s", text)
	}
	equal(t, output(t, shell(dir, env, `go run . "$WORKER"`)), "planner\n404\nSERVING\ntrue\n")
}

func TestConnectionsPassTheSuiteOfTheGoProject(t *testing.T) {
	t.Parallel()
	if text, err := shell("testdata/nettest", nil, "go mod download").CombinedOutput(); err != nil {
		t.Skipf("cannot download golang.org/x/net: %s", text)
	}
	if text, err := shell("testdata/nettest", nil, "go test -vet=off -count=1").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
}

func TestTheExampleAgentFollowsAServerThatMoves(t *testing.T) {
	interpreter := python(t, "HOMING_SDK_TOOLS", "mcp")
	planner, worker := pair(t)
	binary := filepath.Join(t.TempDir(), "mcp-agent")
	output(t, exec.Command("go", "build", "-o", binary, "./examples/mcp-agent"))
	agent := exec.Command(binary, "worker")
	agent.Env = planner.Env()
	calls, results := must(agent.StdinPipe())(t), bufio.NewReader(must(agent.StdoutPipe())(t))
	background(t, agent)

	serveAndCall := func(t *testing.T) {
		server := exec.Command(interpreter, "../../examples/mcp-move/server.py")
		server.Env = append(worker.Env(), "PYTHONPATH=../python/src")
		ready := bufio.NewReader(must(server.StdoutPipe())(t))
		background(t, server)
		must(ready.ReadString('\n'))(t)
		for call, want := range map[string]string{`add {"a": 2, "b": 3}`: `"5"`, "where": worker.Home} {
			must(fmt.Fprintln(calls, call))(t)
			if got := must(results.ReadString('\n'))(t); !strings.Contains(got, want) {
				t.Fatalf("%s: got %s, want %s", call, got, want)
			}
		}
	}
	t.Run("before", serveAndCall)
	worker.Move()
	t.Run("after", serveAndCall)
}
