const socket = new WebSocket(process.argv[process.argv.length - 1]);
let replies = 0;
socket.onopen = () => socket.send("hello");
socket.onerror = (event) => {
  throw event.error;
};
socket.onmessage = (event) => {
  console.log(event.data);
  ++replies < 2 ? socket.send("hello") : socket.close();
};
