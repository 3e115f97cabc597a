package homing_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

// suite is the format of ../conformance/cases.json.
type suite struct {
	Agents []string
	Trust  [][2]string
	Files  map[string]string
	Cases  []struct {
		Name  string
		Steps []step
	}
}

type step struct {
	Agent, On, Call, Save string
	Args, Expect          any
	Error                 homing.Code
	Eventually            bool
}

type object = map[string]any

func TestConformance(t *testing.T) {
	t.Parallel()
	var s suite
	check(t, convert(json.RawMessage(must(os.ReadFile("../conformance/cases.json"))(t)), &s))
	mesh, traffic, files := homingtest.New(t), new(recording), object{}
	source := t.TempDir()
	folders := object{"source": source, "absent": filepath.Join(t.TempDir(), "absent")}
	variables := object{"files": files, "folders": folders}
	for _, name := range s.Agents {
		client := mesh.Add(name).Client
		showLogsOnFailure(t, mesh.Agent(name))
		homing.WrapAPI(client, traffic.wrap)
		var info any
		check(t, convert(must(client.Info(within(t)))(t), &info))
		variables[name] = info
	}
	for _, names := range s.Trust {
		mesh.Trust(names[0], names[1])
	}
	for name, text := range s.Files {
		path := filepath.Join(source, name)
		check(t, os.WriteFile(path, []byte(text), 0o600))
		files[name] = path
	}
	for _, c := range s.Cases {
		t.Run(c.Name, func(t *testing.T) { play(t, mesh, c.Steps, maps.Clone(variables)) })
	}
	t.Run("the traffic matches the OpenAPI document", traffic.validate)
}

func play(t *testing.T, mesh *homingtest.Mesh, steps []step, variables object) {
	for i, s := range steps {
		target := variables[s.On]
		if s.Agent != "" {
			target = mesh.Agent(s.Agent).Client
		}
		attempt := func(ctx context.Context) error {
			args, _ := substitute(s.Args, variables).(object)
			result, err := call(ctx, target, s.Call, args)
			if handle, ok := result.(io.Closer); ok && err == nil {
				t.Cleanup(func() { handle.Close() })
			} else if err == nil {
				check(t, convert(result, &result))
			}
			variables[s.Save] = result
			switch expected := substitute(s.Expect, variables); {
			case s.Error == "" && err != nil, s.Error != "" && !errors.Is(err, s.Error):
				return fmt.Errorf("step %d, %s: got the error %v, want %q", i+1, s.Call, err, s.Error)
			case expected != nil && !matches(expected, result):
				return fmt.Errorf("step %d, %s: got %v, want %v", i+1, s.Call, result, expected)
			}
			return nil
		}
		if s.Eventually {
			homingtest.Eventually(t, attempt)
		} else {
			check(t, attempt(within(t)))
		}
	}
}

// convert copies a value through JSON, keeping large integers exact.
func convert(from, to any) error {
	data, err := json.Marshal(from)
	if err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	decoder.DisallowUnknownFields()
	return decoder.Decode(to)
}

func substitute(value any, variables object) any {
	switch value := value.(type) {
	case object:
		copied := object{}
		for key, item := range value {
			copied[key] = substitute(item, variables)
		}
		return copied
	case []any:
		copied := []any{}
		for _, item := range value {
			copied = append(copied, substitute(item, variables))
		}
		return copied
	case string:
		if path, isVariable := strings.CutPrefix(value, "$"); isVariable {
			return lookUp(variables, path)
		}
	}
	return value
}

func lookUp(value any, path string) any {
	for key := range strings.SplitSeq(path, ".") {
		if index, err := strconv.Atoi(key); err == nil {
			value = value.([]any)[index]
		} else {
			value = value.(object)[key]
		}
	}
	if value == nil {
		panic("$" + path + " is not set")
	}
	return value
}

func matches(pattern, value any) bool {
	switch pattern := pattern.(type) {
	case object:
		fields, ok := value.(object)
		for key, want := range pattern {
			ok = ok && matches(want, fields[key])
		}
		return ok
	case []any:
		items, ok := value.([]any)
		for _, want := range pattern {
			ok = ok && slices.ContainsFunc(items, func(item any) bool { return matches(want, item) })
		}
		return ok && (len(pattern) > 0 || len(items) == 0)
	case string:
		if part, isPartial := strings.CutPrefix(pattern, "~"); isPartial {
			text, _ := value.(string)
			return strings.Contains(text, part)
		}
	}
	return pattern == value
}
