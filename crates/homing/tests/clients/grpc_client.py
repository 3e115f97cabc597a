import grpc, sys
channel = grpc.insecure_channel(sys.argv[1])
call = channel.stream_stream('/test.Echo/Talk')(iter([b'hello', b'hello']), timeout=20)
for message in call:
    print(message.decode())
print(call.code().name, dict(call.trailing_metadata())['parting'])
# The status is in the headers of a call that fails at once, and otherwise in its trailers.
for name, messages in [('Early', [b'fail']), ('Late', [b'hello', b'fail'])]:
    try:
        list(channel.stream_stream(f'/test.Echo/{name}')(iter(messages), timeout=20))
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.INTERNAL
