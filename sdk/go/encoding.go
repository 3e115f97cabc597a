package homing

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"unicode/utf8"
)

// encode writes a request's body, and refuses a value that JSON would change.
func encode(to *bytes.Buffer, body any) error {
	encoder := json.NewEncoder(to)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(body); err != nil {
		return err
	}
	// The encoder replaces invalid bytes with this escape.
	if bytes.Contains(to.Bytes(), []byte(`\ufffd`)) && hasInvalidText(reflect.ValueOf(body)) {
		return errors.New("a string is not valid UTF-8; send binary data as []byte or in a file")
	}
	return nil
}

// hasInvalidText searches the strings that package json encodes.
func hasInvalidText(value reflect.Value) (found bool) {
	if !value.IsValid() || value.Type().Implements(reflect.TypeFor[json.Marshaler]()) {
		return false
	}
	switch value.Kind() {
	case reflect.String:
		return !utf8.ValidString(value.String())
	case reflect.Interface, reflect.Pointer:
		return hasInvalidText(value.Elem())
	case reflect.Array, reflect.Slice, reflect.Map:
		for key, element := range value.Seq2() {
			found = found || hasInvalidText(key) || hasInvalidText(element)
		}
	case reflect.Struct:
		for i := range value.NumField() {
			field := value.Type().Field(i)
			isEncoded := (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-"
			found = found || (isEncoded && hasInvalidText(value.Field(i)))
		}
	}
	return found
}

func decode(data []byte, result any) error {
	if err := json.Unmarshal(data, result); err != nil {
		return newError(ErrInternal, "cannot decode the daemon's response", err.Error(), "")
	}
	return nil
}
