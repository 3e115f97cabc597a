package homing

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
)

const (
	apiMajor     = "1"
	bodyBytesMax = 16 << 20
)

// Do sends any JSON request to the local API, such as one that is newer than this package.
// Either body or result may be nil.
func (c *Client) Do(ctx context.Context, method, path string, body, result any) error {
	data, err := c.exchange(ctx, method, path, body)
	if err != nil || result == nil {
		return err
	}
	return decode(data, result)
}

func get[T any](ctx context.Context, c *Client, path string) (result T, err error) {
	err = c.Do(ctx, http.MethodGet, path, nil, &result)
	return result, err
}

func post[T any](ctx context.Context, c *Client, path string, body any) (result T, err error) {
	err = c.Do(ctx, http.MethodPost, path, body, &result)
	return result, err
}

func (c *Client) exchange(ctx context.Context, method, path string, body any) ([]byte, error) {
	response, err := c.open(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Close()
	data, err := io.ReadAll(io.LimitReader(response, bodyBytesMax))
	if err != nil {
		return nil, c.socketError(ctx, err)
	}
	return data, nil
}

// open sends a request and returns the body of a successful response.
func (c *Client) open(ctx context.Context, method, path string, body any) (io.ReadCloser, error) {
	request, err := newRequest(ctx, method, path, body)
	if err != nil {
		return nil, invalidRequest(err)
	}
	response, err := c.api.RoundTrip(request)
	if err != nil {
		return nil, c.socketError(ctx, err)
	}
	if err := checkResponse(response); err != nil {
		response.Body.Close()
		return nil, err
	}
	return response.Body, nil
}

func newRequest(ctx context.Context, method, path string, body any) (*http.Request, error) {
	var encoded bytes.Buffer
	if body != nil {
		if err := encode(&encoded, body); err != nil {
			return nil, err
		}
	}
	if encoded.Len() > bodyBytesMax {
		return nil, fmt.Errorf("its body has %d bytes; the limit is %d", encoded.Len(), bodyBytesMax)
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://homing"+path, &encoded)
	if err != nil {
		return nil, err
	}
	if err := checkURL(request.URL); err != nil {
		return nil, err
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	return request, nil
}

func invalidRequest(cause error) error {
	return newError(ErrUsage, "the request is not valid", cause.Error(), "")
}

func checkResponse(response *http.Response) error {
	if major := response.Header.Get("Homing-Api"); major != apiMajor {
		return newError(ErrVersionIncompatible,
			"the SDK and the daemon use different versions of the local API",
			fmt.Sprintf("SDK: %q, daemon: %q", apiMajor, major), "upgrade the older of the two")
	}
	if response.StatusCode < http.StatusBadRequest {
		return nil
	}
	var failure Error
	if json.NewDecoder(io.LimitReader(response.Body, bodyBytesMax)).Decode(&failure) != nil {
		return newError(ErrInternal, "the daemon returned HTTP "+response.Status, "", "")
	}
	return &failure
}

// query holds URL parameters. Those with a zero value are omitted.
type query map[string]any

func (q query) on(path string) string {
	values := url.Values{}
	for name, value := range q {
		if !reflect.ValueOf(value).IsZero() {
			values.Set(name, fmt.Sprint(value))
		}
	}
	return path + "?" + values.Encode()
}
