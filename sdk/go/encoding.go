package homing

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"net/url"
	"unicode/utf8"
)

// encoding follows [json.Marshal], for which programs have tagged their types, except that it leaves
// HTML alone and refuses invalid UTF-8 instead of replacing it with U+FFFD.
var encoding = jsonv2.JoinOptions(
	json.DefaultOptionsV1(),
	jsontext.EscapeForHTML(false),
	jsontext.AllowInvalidUTF8(false),
)

// encode writes a request's body, and refuses a value that JSON would change.
func encode(to *bytes.Buffer, body any) error {
	err := jsonv2.MarshalWrite(to, body, encoding)

	// The library does not export its error for invalid text, so see if that was the only obstacle.
	if err != nil && jsonv2.MarshalWrite(io.Discard, body, json.DefaultOptionsV1()) == nil {
		return errors.New("a string is not valid UTF-8; send binary data as []byte or in a file")
	}
	return err
}

// checkURL refuses a path or parameter that is not UTF-8. Percent-encoding preserves its bytes, but
// the daemon reads them as text.
func checkURL(target *url.URL) error {
	texts := []string{target.Path}
	for name, values := range target.Query() {
		texts = append(texts, name)
		texts = append(texts, values...)
	}
	return checkText(texts...)
}

func checkText(texts ...string) error {
	for _, text := range texts {
		if !utf8.ValidString(text) {
			return fmt.Errorf("%q is not valid UTF-8", text)
		}
	}
	return nil
}

func decode(data []byte, result any) error {
	if err := json.Unmarshal(data, result); err != nil {
		return newError(ErrInternal, "cannot decode the daemon's response", err.Error(), "")
	}
	return nil
}
